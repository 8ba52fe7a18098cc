// The holder's side of a lock or a lease: timers renew it, and it ends here before it ends at the cluster.
//
// It lasts for its duration from each proof that it is held, counted on a clock that nobody can set, from before the
// proof was asked for. The last fifth is not used, so that work under it has stopped before the cluster ends it.
// `remainingMs` reads the clock itself, so it is right also when a blocked event loop has kept the timers from firing.

import { leaseClock, pause } from "./clock.js";
import { Lost } from "./errors.js";
import type { Nodes, RequestOptions } from "./failover.js";

/** How long a node may take for a renewal before the next one is asked: at most, and at least. */
const RENEWAL_MS_MAX = 2000;
const RENEWAL_MS_MIN = 20;
/** The longest time between renewals. */
const INTERVAL_MS_MAX = 2000;
const TOO_STALE = "no node answered for too long";

/** How a lock or a lease is counted. */
export interface Term {
  /** For how long a proof may be used. */
  usableMs: number;
  /** The time between renewals. */
  intervalMs: number;
}

export function termOf(durationMs: number): Term {
  return { usableMs: (durationMs * 4) / 5, intervalMs: Math.min(durationMs / 6, INTERVAL_MS_MAX) };
}

/** A right that lasts while it is renewed. It keeps the process running until it is given back or lost. */
export abstract class Renewed {
  protected readonly nodes: Nodes;
  protected readonly term: Term;
  /** The reading of the clock before the newest proof was asked for. */
  #provenAt: number;
  readonly #lost = new AbortController();
  /** Aborted when it is lost or given back. */
  readonly #over = new AbortController();

  protected constructor(nodes: Nodes, term: Term, askedAt: number) {
    this.nodes = nodes;
    this.term = term;
    this.#provenAt = askedAt;
    void this.#keepRenewing();
    void this.#expire();
  }

  /** Aborted with `Lost` when it is lost: before the cluster lets it expire, unless this process stands still. */
  get signal(): AbortSignal {
    return this.#lost.signal;
  }

  /** The age of the newest proof that it is held; undefined if it is not held. */
  stalenessMs(): number | undefined {
    return this.#over.signal.aborted ? undefined : leaseClock() - this.#provenAt;
  }

  /** How long it may be used if no node answers any more. Look before each use. */
  remainingMs(): number {
    const stalenessMs = this.stalenessMs();
    if (stalenessMs === undefined) return 0;
    if (stalenessMs < this.term.usableMs) return this.term.usableMs - stalenessMs;
    this.#lose(new Lost(TOO_STALE));
    return 0;
  }

  /** Throws `Lost` if it is lost or given back, as far as is known here. */
  check(): void {
    if (this.remainingMs() > 0) return;
    throw this.signal.aborted ? this.signal.reason : new Lost("it was given back");
  }

  /** Asks for a renewal. Rejects with `Lost` if the cluster has ended the right, and otherwise if it cannot say. */
  protected abstract prove(options: RequestOptions): Promise<void>;

  /** Whether its holder has ended it before it was lost. */
  protected get isGivenBack(): boolean {
    return this.#over.signal.aborted && !this.signal.aborted;
  }

  protected stopRenewing(): void {
    this.#over.abort();
  }

  protected async renew(): Promise<void> {
    const askedAt = leaseClock();
    // All nodes may be silent, and the time be over with the last of them.
    const shareMs = this.remainingMs() / this.nodes.inOrder.length;
    const timeoutMs = Math.max(RENEWAL_MS_MIN, Math.min(RENEWAL_MS_MAX, shareMs));
    try {
      await this.prove({ timeoutMs, signal: this.#over.signal });
      this.#provenAt = Math.max(this.#provenAt, askedAt);
    } catch (error) {
      if (error instanceof Lost) this.#lose(error); // otherwise the last proof stands until it is too old
    }
  }

  async #keepRenewing(): Promise<void> {
    for (;;) {
      await pause(this.term.intervalMs, this.#over.signal);
      if (this.remainingMs() === 0) return;
      await this.renew();
    }
  }

  /** Notices the loss in time, however long a renewal takes with its handshake and its login. */
  async #expire(): Promise<void> {
    for (let leftMs = this.remainingMs(); leftMs > 0; leftMs = this.remainingMs()) {
      await pause(Math.min(this.term.intervalMs, leftMs), this.#over.signal);
    }
  }

  #lose(why: Lost): void {
    if (this.#over.signal.aborted) return;
    this.#over.abort();
    this.#lost.abort(why);
  }
}
