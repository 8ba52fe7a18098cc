// The rates and quotas of keyspaces and users, which are among the settings of the cluster.

import { get, request } from "./http";

export const LIMIT_NAMES = ["requests_per_second", "quota_bytes"];

export interface Limit {
  name: string;
  keyspace: string | null;
  user?: string;
  value: string;
  used?: { keyspaces: string[]; bytes: number };
}

export async function loadLimits(signal: AbortSignal): Promise<Limit[]> {
  const { settings } = await get<{ settings: Limit[] }>("v1/settings", signal);
  // A 0 for one keyspace lifts the limit of the cluster, so it says something.
  return settings.filter((row) => LIMIT_NAMES.includes(row.name) && (row.value !== "0" || row.keyspace !== null));
}

/** `whose` is `keyspace` or `user`. */
export const setLimit = (name: string, whose: string, called: string, value: string) =>
  request("PUT", `v1/settings/${name}?${whose}=${encodeURIComponent(called)}`, { json: { value } });
