// A lock and its holder's side of it: timers renew it, and it ends here before it ends at the cluster.
//
// A place in the lock's queue belongs to a lease whose id the client chooses. So a request may be repeated at any node,
// and keeps the place.

import { hostname } from "node:os";
import { percentEncoded } from "./bytes.js";
import { leaseClock, pause, unlessAborted } from "./clock.js";
import { ANSWER_WITHIN_MS } from "./endpoint.js";
import { type Answer, errorOf, Held, isObject, Lost, refusal, Unreachable } from "./errors.js";
import type { CallOptions, Nodes, RequestOptions } from "./failover.js";
import { Fenced } from "./keys.js";
import { newLeaseId } from "./lease.js";
import { Renewed, type Term, termOf } from "./renewal.js";

/** How long a node is asked to wait for a lock at a time: one that is dead is noticed then. */
const WAIT_MS_MAX = 20_000;
/** So many times in a row no node answers before a lock is given up that was not held yet. */
const UNANSWERED_MAX = 5;
/** How long to try to give a lock back that would otherwise last. */
const GIVE_BACK_MS_MAX = 60_000;
/** How often an aborted wait tells the cluster so, until its request has ended. */
const WITHDRAW_INTERVAL_MS = 200;

export interface LockOptions extends CallOptions {
  /** How long it lasts when this process is not heard any more, from 200 on. Default: 10,000. */
  durationMs?: number;
  /** How long to wait for it. Default: as long as it takes. */
  waitMs?: number;
  /** Others may have it at the same time if they ask for it shared, too. */
  shared?: boolean;
  /** With `block`, it lasts until it is given back or broken, however long its holder is silent. Default: `release`. */
  whenCutOff?: "release" | "block";
  /** Shown in lists of locks. Default: the machine's name and the id of this process. */
  owner?: string;
  reason?: string;
  /** Makes the lock a candidate in an election. Observers see the value while it is held. */
  value?: string;
}

/** What the cluster says about a lock that it has given, and when that was asked for. */
interface Grant {
  fence: number;
  key: string;
  askedAt: number;
}

/** A lock that is held. `await using` releases it, and throws `Lost` if it was lost before. */
export class Lock extends Renewed implements AsyncDisposable {
  readonly name: string;
  /** Grows with each grant of the lock. */
  readonly fence: number;
  /** For `Client.fenced`, and for the header `quorate-fence`: writes with it are refused once the lock is lost. */
  readonly token: string;
  readonly #place: Place;
  #released: Promise<void> | undefined;

  private constructor(nodes: Nodes, name: string, place: Place, grant: Grant) {
    super(nodes, place.term, grant.askedAt);
    this.name = name;
    this.fence = grant.fence;
    this.token = `${grant.fence}@${percentEncoded(grant.key)}`;
    this.#place = place;
  }

  /** Waits for the lock. */
  static async acquire(nodes: Nodes, name: string, options: LockOptions): Promise<Lock> {
    const { signal, waitMs = Number.POSITIVE_INFINITY } = options;
    signal?.throwIfAborted();
    if (!(waitMs >= 0)) throw new RangeError("`waitMs` is a number from 0 on");
    const place = new Place(nodes, name, options);
    const waiting = place.wait(waitMs, signal);
    try {
      return new Lock(nodes, name, place, await unlessAborted(waiting, signal));
    } catch (error) {
      // A place that is left ends by itself after its duration, and that of a lock that blocks never.
      if (signal?.aborted) void place.withdraw(waiting);
      else if (error instanceof Unreachable || !(await place.tryToLeave())) void place.leave();
      throw error;
    }
  }

  /** Writes that the cluster refuses once the lock is lost, however late they arrive. */
  fenced(): Fenced {
    return new Fenced(this.nodes, this.token);
  }

  /**
   * Asks the cluster whether the lock is still held, and rejects with `Lost` if not. When no node answers, what was
   * known stands. A lock that somebody broke is told with the next renewal; this is for whoever has to know before.
   */
  async confirm(): Promise<void> {
    if (this.remainingMs() > 0) await this.renew();
    this.check();
  }

  /** Gives the lock back, and waits until the cluster has heard it, or for as long as it would have lasted. */
  async release(): Promise<void> {
    this.stopRenewing();
    // A lock that is lost ends at the cluster by itself, and soon.
    this.#released ??= this.signal.aborted ? this.#place.leave(0) : this.#place.leave();
    await this.#released;
  }

  async [Symbol.asyncDispose](): Promise<void> {
    try {
      if (!this.isGivenBack) await this.confirm();
    } finally {
      await this.release();
    }
  }

  protected override async prove(options: RequestOptions): Promise<void> {
    const answer = await this.nodes.request("PUT", `${this.#place.pathWithLease}&fence=${this.fence}`, options);
    if (answer.status === 404) throw new Lost(refusal(answer));
    if (answer.status !== 200) throw errorOf(answer);
  }
}

/** A place in the queue of a lock. */
class Place {
  readonly term: Term;
  readonly pathWithLease: string;
  readonly #nodes: Nodes;
  readonly #path: string;
  readonly #wish: object;
  /** For how long it outlives a process that is not heard any more. */
  readonly #lastsMs: number;

  constructor(nodes: Nodes, name: string, options: LockOptions) {
    const { durationMs = 10_000, shared = false, whenCutOff = "release", reason, value } = options;
    if (!(durationMs > 0 && Number.isFinite(durationMs))) throw new RangeError("`durationMs` is a number above 0");
    const owner = options.owner ?? `${hostname()}:${process.pid}`;
    const lease = newLeaseId().toString(16);
    this.#nodes = nodes;
    this.#path = `/v1/locks/${percentEncoded(name)}`;
    this.pathWithLease = `${this.#path}?lease=${lease}`;
    this.#wish = { lease, duration_ms: Math.ceil(durationMs), shared, when_cut_off: whenCutOff, owner, reason, value };
    this.#lastsMs = whenCutOff === "release" ? durationMs : Number.POSITIVE_INFINITY;
    this.term = { usableMs: termOf(this.#lastsMs).usableMs, intervalMs: termOf(durationMs).intervalMs };
  }

  /** Waits for its turn. `signal` ends the wait only between requests, so that `withdraw` knows when none is left. */
  async wait(waitMs: number, signal: AbortSignal | undefined): Promise<Grant> {
    const until = leaseClock() + waitMs;
    let unanswered = 0;
    for (;;) {
      signal?.throwIfAborted();
      const askedAt = leaseClock();
      const answer = await this.#ask(Math.max(0, Math.min(WAIT_MS_MAX, until - askedAt)));
      const { status, body } = answer;
      unanswered = status === 503 ? unanswered + 1 : 0;
      const isFresh = leaseClock() - askedAt < this.term.usableMs - this.term.intervalMs;
      if (status === 200 && isFresh) return { ...(body as Grant), askedAt };
      if (status < 500 && status !== 200 && status !== 429) {
        if (status !== 409 || !isObject(body) || !("holders" in body)) throw errorOf(answer);
        if (leaseClock() >= until) throw new Held(refusal(answer));
        continue;
      }
      // It took long to get, so a fresh proof is asked for; or the node has too much to do, or does not know.
      if (unanswered === UNANSWERED_MAX || leaseClock() >= until + ANSWER_WITHIN_MS) {
        throw new Unreachable(status === 200 ? "no node answers in time" : refusal(answer));
      }
      if (status !== 200) await pause(this.term.intervalMs, signal);
    }
  }

  /** Ends a wait. Leaving wakes the request that waits, but that request may arrive after the first attempt. */
  async withdraw(waiting: Promise<unknown>): Promise<void> {
    const ended = new AbortController();
    const end = () => ended.abort();
    waiting.then(end, end);
    while (!ended.signal.aborted) {
      await this.tryToLeave();
      await pause(WITHDRAW_INTERVAL_MS, ended.signal);
    }
    await this.leave();
  }

  /** Tells the cluster until it has heard it, or `withinMs` is over. */
  async leave(withinMs = Math.min(this.#lastsMs, GIVE_BACK_MS_MAX)): Promise<void> {
    const until = leaseClock() + withinMs;
    while (!(await this.tryToLeave()) && leaseClock() < until) await pause(this.term.intervalMs / 4);
  }

  /** Whether the cluster has heard it; or it refuses, and so gave no such lock. */
  async tryToLeave(): Promise<boolean> {
    const answer = await this.#nodes.request("DELETE", this.pathWithLease).catch(asUnavailable);
    return answer.status < 500 && answer.status !== 429;
  }

  #ask(waitMs: number): Promise<Answer> {
    const body = JSON.stringify({ ...this.#wish, wait_ms: Math.round(waitMs) });
    return this.#nodes.request("POST", this.#path, { body, timeoutMs: waitMs + ANSWER_WITHIN_MS }).catch(asUnavailable);
  }
}

function asUnavailable(error: unknown): Answer {
  if (error instanceof Unreachable) return { status: 503, body: error.message };
  throw error;
}
