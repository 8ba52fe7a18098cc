// Locks, and the leases that they and other keys end with.

import { type Bytes, fromField, inUrl } from "../bytes";
import { get, request } from "./http";
import { PAGE_ROWS } from "./keys";
import type * as api from "./schema";

export type Claim = api.ClaimRow;
export type Lock = api.LockRow;
export type Lease = api.LeaseRow;

/** How many holders one request may name. */
const FENCES_MAX = 1000;

export const LEASES_PATH = `/v1/leases?limit=${PAGE_ROWS}`;
export const leasePath = (lease: string) => `/v1/leases/${encodeURIComponent(lease)}?limit=${PAGE_ROWS}`;
export const locksPath = (prefix: Bytes) => `/v1/locks?prefix=${inUrl(prefix)}&limit=${PAGE_ROWS}`;

type LockPage = api.LockPage;

export function loadLocks(path: string, signal: AbortSignal): Promise<LockPage> {
  return get(path.slice(1), signal);
}

/** Takes the lock from these holders. The node refuses if none of them has it any more, and spares a later holder. */
export async function breakLock({ name, holders }: Lock, reason: string): Promise<void> {
  const fences = holders.slice(0, FENCES_MAX).map((claim) => claim.fence);
  await request("DELETE", `v1/locks/${encodeURIComponent(name)}?break=${encodeURIComponent(reason)}&fence=${fences}`);
}

export function loadLeases(path: string, signal: AbortSignal): Promise<api.LeasePage> {
  return get(path.slice(1), signal);
}

export async function loadLease(
  path: string,
  signal: AbortSignal,
): Promise<Omit<api.ShownLease, "keys"> & { keys: Bytes[] }> {
  const lease = await get<api.ShownLease>(path.slice(1), signal);
  return { ...lease, keys: lease.keys.map((row) => fromField(row, "key")) };
}

export const revoke = (lease: string) => request("DELETE", `v1/leases/${encodeURIComponent(lease)}`);
