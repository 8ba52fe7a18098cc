// Rates and latencies of the serving node, from the difference between two readings of `/metrics`.

import { text } from "./http";

const SYNC = "etcd_disk_wal_fsync_duration_seconds";
/** Two minutes, at the overview's pace. */
export const SAMPLES_MAX = 60;
/** Readings that are further apart were made before and after a break, such as a hidden tab. */
const GAP_MS_MAX = 15_000;

export interface Sample {
  reads: number;
  writes: number;
  /** The mean time of a sync; `undefined` if there was none. */
  syncMs: number | undefined;
}

export interface Metrics {
  at: number;
  /** Each metric, summed over its labels. */
  totals: Map<string, number>;
  samples: Sample[];
}

export async function loadMetrics(signal: AbortSignal, last: Metrics | undefined): Promise<Metrics> {
  const totals = new Map<string, number>();
  for (const [, name = "", value] of (await text("GET", "metrics", { signal })).matchAll(/^(\w+).* (\S+)$/gm)) {
    totals.set(name, (totals.get(name) ?? 0) + Number(value));
  }
  const at = performance.now();
  const started = "process_start_time_seconds";
  if (!last || at - last.at > GAP_MS_MAX || totals.get(started) !== last.totals.get(started)) {
    return { at, totals, samples: [] };
  }
  const growth = (name: string) => Math.max((totals.get(name) ?? 0) - (last.totals.get(name) ?? 0), 0);
  const rate = (kind: string) => (growth(`etcd_mvcc_${kind}_total`) * 1000) / (at - last.at);
  const syncs = growth(`${SYNC}_count`);
  const sample = {
    reads: rate("range"),
    writes: rate("put") + rate("delete") + rate("txn"),
    syncMs: syncs ? (growth(`${SYNC}_sum`) * 1000) / syncs : undefined,
  };
  return { at, totals, samples: [...last.samples, sample].slice(-SAMPLES_MAX) };
}
