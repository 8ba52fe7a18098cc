// Locks, and the leases that they and other keys end with.

import { type Bytes, fromField, inUrl } from "../bytes";
import { Failure, get, type Int, request } from "./http";
import { PAGE_ROWS } from "./keys";

export interface Claim {
  lease: string;
  fence: Int;
  shared: boolean;
  owner?: string;
  reason?: string;
  since_ms?: Int;
  /** Missing if the lock never ends. */
  left_ms?: Int;
}

export interface Lock {
  name: string;
  holders: Claim[];
  waiters: Claim[];
}

export interface Lease {
  lease: string;
  term_ms: Int;
  left_ms: Int;
}

interface Paged {
  next?: string;
  /** The keyspaces that did not answer. */
  unreached?: string[];
}

export const LEASES_PATH = `/v1/leases?limit=${PAGE_ROWS}`;
export const leasePath = (lease: string) => `/v1/leases/${encodeURIComponent(lease)}?limit=${PAGE_ROWS}`;
export const locksPath = (prefix: Bytes) => `/v1/locks?prefix=${inUrl(prefix)}&limit=${PAGE_ROWS}`;

export function loadLocks(path: string, signal: AbortSignal): Promise<Paged & { locks: Lock[] }> {
  return get(path.slice(1), signal);
}

/**
 * Breaks the lock, unless it has changed hands while the user read the question. The deletion itself has no condition, so it hits a
 * holder that comes between the two requests.
 */
export async function breakLock({ name, holders }: Lock, reason: string): Promise<void> {
  const path = `v1/locks/${encodeURIComponent(name)}`;
  const fences = (claims: Claim[]) => claims.map((claim) => claim.fence).join();
  if (fences((await get<Lock>(path)).holders) !== fences(holders)) {
    throw new Failure(412, "Nothing was done: the lock has changed hands meanwhile.");
  }
  await request("DELETE", `${path}?break=${encodeURIComponent(reason)}`);
}

export function loadLeases(path: string, signal: AbortSignal): Promise<Paged & { count: Int; leases: Lease[] }> {
  return get(path.slice(1), signal);
}

export async function loadLease(path: string, signal: AbortSignal): Promise<Paged & Lease & { keys: Bytes[] }> {
  const lease = await get<Paged & Lease & { keys: object[] }>(path.slice(1), signal);
  return { ...lease, keys: lease.keys.map((row) => fromField(row, "key")) };
}

export const revoke = (lease: string) => request("DELETE", `v1/leases/${encodeURIComponent(lease)}`);
