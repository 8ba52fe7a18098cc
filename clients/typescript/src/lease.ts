// Leases: keys that are deleted when their program ends or is cut off.

import { randomBytes } from "node:crypto";
import { leaseClock } from "./clock.js";
import { KEEP_ALIVE_PATH } from "./endpoint.js";
import { errorOf, isObject, Lost, refusal, Unreachable } from "./errors.js";
import type { CallOptions, Nodes, RequestOptions } from "./failover.js";
import { Renewed, type Term, termOf } from "./renewal.js";

/** The refusal of a second grant with the same id. The text is part of etcd's protocol. */
const LEASE_EXISTS = "etcdserver: lease already exists";

export interface LeaseOptions extends CallOptions {
  /** How long it lasts when this process is not heard any more, rounded up to whole seconds. Default: 10,000. */
  durationMs?: number;
}

/** A lease that is renewed until `revoke`. `await using` revokes it, and throws `Lost` if it was lost before. */
export class Lease extends Renewed implements AsyncDisposable {
  /** For the `lease` of a put. */
  readonly id: bigint;

  private constructor(nodes: Nodes, term: Term, askedAt: number, id: bigint) {
    super(nodes, term, askedAt);
    this.id = id;
  }

  /** A new lease. */
  static async grant(nodes: Nodes, { durationMs = 10_000, signal }: LeaseOptions): Promise<Lease> {
    const seconds = wholeSeconds(durationMs);
    const term = termOf(seconds * 1000);
    let askedAt = leaseClock();
    const id = await grantLease(nodes, seconds, { signal });
    // After a silent node, too little of the duration may be left.
    if (leaseClock() - askedAt > term.intervalMs) {
      askedAt = leaseClock();
      await renewLease(nodes, id, { timeoutMs: term.usableMs, signal });
    }
    return new Lease(nodes, term, askedAt, id);
  }

  /** Ends the lease, and deletes its keys. If that fails, the lease ends after its duration. */
  async revoke({ signal }: CallOptions = {}): Promise<void> {
    this.stopRenewing();
    await revokeLease(this.nodes, this.id, { signal });
  }

  async [Symbol.asyncDispose](): Promise<void> {
    try {
      if (!this.isGivenBack) this.check();
    } finally {
      await this.revoke().catch(ignoreUnreachable); // it ends by itself
    }
  }

  protected override prove(options: RequestOptions): Promise<void> {
    return renewLease(this.nodes, this.id, options);
  }
}

/** The client chooses the id, so that a grant that is repeated at another node makes no second lease. */
export function newLeaseId(): bigint {
  return (randomBytes(8).readBigUInt64BE() >> 2n) | 1n;
}

export function wholeSeconds(durationMs: number): number {
  if (!(durationMs > 0 && Number.isFinite(durationMs))) throw new RangeError("`durationMs` is a number above 0");
  return Math.ceil(durationMs / 1000);
}

export async function grantLease(nodes: Nodes, seconds: number, options: RequestOptions): Promise<bigint> {
  const id = newLeaseId();
  const body = JSON.stringify({ ID: `${id}`, TTL: seconds });
  const answer = await nodes.request("POST", "/v3/lease/grant", { ...options, body });
  if (answer.status !== 200 && refusal(answer) !== LEASE_EXISTS) throw errorOf(answer);
  return id;
}

/** Rejects with `Lost` if the cluster has ended the lease. */
export async function renewLease(nodes: Nodes, id: bigint, options: RequestOptions): Promise<void> {
  const answer = await nodes.request("POST", KEEP_ALIVE_PATH, { ...options, body: JSON.stringify({ ID: `${id}` }) });
  if (answer.status !== 200 || !isObject(answer.body) || !isObject(answer.body.result)) throw errorOf(answer);
  if (Number(answer.body.result.TTL ?? 0) <= 0) throw new Lost("the lease has expired or was revoked");
}

export async function revokeLease(nodes: Nodes, id: bigint, options: RequestOptions): Promise<void> {
  const answer = await nodes.request("POST", "/v3/lease/revoke", { ...options, body: JSON.stringify({ ID: `${id}` }) });
  if (answer.status !== 200 && answer.status !== 404) throw errorOf(answer);
}

export function ignoreUnreachable(error: unknown): void {
  if (!(error instanceof Unreachable)) throw error;
}
