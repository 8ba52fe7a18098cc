// A target of the proxy that exists for as long as this process renews its lease.
//
// After each renewal the process looks at the target's key:
//
// | the key           | the process                                                                          |
// |-------------------|--------------------------------------------------------------------------------------|
// | has our lease     | notes its settings, which an operator may have changed                               |
// | is gone           | writes it again as it saw it last, so that a weight or a drain survives a lost lease |
// | has another lease | leaves it: a successor has taken the address                                         |
//
// A candidate also has a place in its service's election, under the same lease, while it has the address and is not
// drained. Rejected: a `Lease`, which gives up before the cluster does. Its key would then look like a successor's.

import { pause } from "./clock.js";
import { ANSWER_WITHIN_MS } from "./endpoint.js";
import { isObject, Lost, messageOf, Refused, writeErrorOf } from "./errors.js";
import type { CallOptions, Nodes, RequestOptions } from "./failover.js";
import { pathOf, readEntry } from "./keys.js";
import { grantLease, ignoreUnreachable, renewLease, revokeLease, wholeSeconds } from "./lease.js";
import { commit } from "./transaction.js";

/** The shortest term of the lease. */
const DURATION_MS_MIN = 2000;
/** The pause after a round that has failed. */
const RETRY_PAUSE_MS = 250;

/** The settings of a target, under the names that `/v1` has for them. */
export interface TargetSettings {
  /** Its share within its group, from 0 to 10,000. Default: 1. */
  weight?: number;
  /** Its group in an experiment. */
  group?: string;
  /** Its own limit. Default: the service's. */
  connections_max?: number;
  /** It gets no new clients. */
  draining?: boolean;
  /** It stands by for the other targets of its group. */
  backup?: boolean;
  /** The port of its health check. */
  health_port?: number;
}

export interface TargetOptions extends CallOptions {
  settings?: TargetSettings;
  /** How long it stays when this process is not heard any more: whole seconds, from 2,000 on. Default: 10,000. */
  durationMs?: number;
  /** It is a candidate in the election that its service follows. */
  campaign?: boolean;
  /** Hears of outages and of lost leases. Default: `console.warn`. */
  warn?: (message: string) => void;
}

/** A registered server. It keeps the process running until `leave`, which `await using` calls. */
export class Target implements AsyncDisposable {
  readonly service: string;
  readonly address: string;
  readonly #nodes: Nodes;
  readonly #servicePath: string;
  readonly #durationMs: number;
  readonly #warn: (message: string) => void;
  readonly #left = new AbortController();
  #settings: TargetSettings;
  #election: string | undefined;
  #lease: bigint | undefined;
  #wasRegistered = false;
  #staying: Promise<void> | undefined;

  private constructor(nodes: Nodes, service: string, address: string, options: TargetOptions) {
    const { durationMs = 10_000, warn = (message) => console.warn(`quorate: ${message}`) } = options;
    if (!(durationMs >= DURATION_MS_MIN)) throw new RangeError(`\`durationMs\` is at least ${DURATION_MS_MIN}`);
    this.service = service;
    this.address = address;
    this.#nodes = nodes;
    this.#servicePath = `/v1/services/${encodeURIComponent(service)}`;
    this.#durationMs = wholeSeconds(durationMs) * 1000;
    this.#warn = warn;
    this.#settings = { ...options.settings };
  }

  /** A target whose key is written. */
  static async register(nodes: Nodes, service: string, address: string, options: TargetOptions): Promise<Target> {
    const target = new Target(nodes, service, address, options);
    try {
      if (options.campaign) target.#election = await target.#readElection(options.signal);
      await target.#look(options.signal);
    } catch (error) {
      await target.leave().catch(() => {}); // its lease ends by itself
      throw error;
    }
    target.#staying = target.#stay();
    return target;
  }

  /**
   * Removes the target. If that fails, the target ends after its duration.
   * Proxies hear of it a moment later, so let the server go on for about a second.
   */
  async leave(): Promise<void> {
    this.#left.abort();
    await this.#staying;
    if (this.#lease !== undefined) await revokeLease(this.#nodes, this.#lease, {});
    this.#lease = undefined;
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.leave().catch(ignoreUnreachable); // it ends by itself
  }

  async #stay(): Promise<void> {
    const { signal } = this.#left;
    let isFailing = false;
    while (!signal.aborted) {
      await pause(isFailing ? RETRY_PAUSE_MS : this.#durationMs / 3, signal);
      try {
        await this.#look(signal);
        isFailing = false;
      } catch (error) {
        if (!isFailing && !signal.aborted) {
          this.#warn(`cannot register ${this.address} in ${this.service}, trying again: ${messageOf(error)}`);
        }
        isFailing = true;
      }
    }
  }

  /** One round: renews the lease, and follows the table. */
  async #look(signal: AbortSignal | undefined): Promise<void> {
    const inHaste = { signal, timeoutMs: Math.min(ANSWER_WITHIN_MS, Math.max(1000, this.#durationMs / 3)) };
    const lease = await this.#renewOrGrant(inHaste);
    const stored = await readEntry(this.#nodes, `quorate/services/${this.service}/targets/${this.address}`, inHaste);
    let isOwn = stored?.lease === lease;
    if (stored && isOwn) this.#note(stored.value);
    else if (!stored || !this.#wasRegistered) isOwn = await this.#write(lease, signal);
    this.#wasRegistered = true;
    if (this.#election === undefined) return;

    const candidate = `${this.#election}/${lease.toString(16)}`;
    const isWilling = isOwn && this.#settings.draining !== true && this.#settings.weight !== 0;
    const isCandidate = (await readEntry(this.#nodes, candidate, inHaste)) !== undefined;
    if (isWilling && !isCandidate) {
      await commit(this.#nodes, { success: [{ put: candidate, value: this.address, lease }] }, { signal });
    } else if (isCandidate && !isWilling) {
      await this.#nodes.call("DELETE", pathOf(candidate), { signal });
    }
  }

  async #renewOrGrant(inHaste: RequestOptions): Promise<bigint> {
    if (this.#lease !== undefined) {
      try {
        await renewLease(this.#nodes, this.#lease, inHaste);
        return this.#lease;
      } catch (error) {
        if (!(error instanceof Lost)) throw error;
      }
      this.#warn(`the lease of ${this.address} in ${this.service} ran out or was revoked: registering again`);
      this.#lease = undefined;
    }
    this.#lease = await grantLease(this.#nodes, this.#durationMs / 1000, { signal: inHaste.signal });
    return this.#lease;
  }

  #note(value: Buffer): void {
    try {
      const seen = JSON.parse(value.toString());
      if (isObject(seen) && !Array.isArray(seen)) this.#settings = seen;
    } catch {
      // Whoever may write the key can write anything.
    }
  }

  /** Writes the key through `/v1`, which validates it. Returns false if a successor has come since the key was read. */
  async #write(lease: bigint, signal: AbortSignal | undefined): Promise<boolean> {
    const query = `lease=${lease.toString(16)}${this.#wasRegistered ? "&if_revision=0" : ""}`;
    const path = `${this.#servicePath}/targets/${encodeURIComponent(this.address)}?${query}`;
    const body = JSON.stringify(this.#settings);
    const answer = await this.#nodes.request("PUT", path, { body, timeoutMs: this.#durationMs / 2, signal });
    if (answer.status !== 200 && answer.status !== 412) throw writeErrorOf(answer);
    return answer.status === 200;
  }

  async #readElection(signal: AbortSignal | undefined): Promise<string> {
    const row = await this.#nodes.call<{ settings: { election?: string } }>("GET", this.#servicePath, { signal });
    if (row.settings.election) return row.settings.election;
    const remedy = `\`quorate service update ${this.service} --election NAME\` gives it one`;
    throw new Refused(`${this.service} follows no election: ${remedy}`, 400);
  }
}
