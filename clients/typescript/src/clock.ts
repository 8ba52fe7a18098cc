// The clock on which locks and leases are counted, and waiting.

import { uptime } from "node:os";

/** Linux's monotonic clock stops while the machine is suspended, and its uptime does not. */
const uptimeAheadMs = process.platform === "linux" ? () => uptime() * 1000 - performance.now() : () => 0;
let aheadMs = uptimeAheadMs();

/**
 * Milliseconds on a clock that never goes back, cannot be set, and counts while the machine is suspended.
 * A time service can steer it by some percent, which is less than the part of a lease that a holder leaves unused.
 */
export function leaseClock(): number {
  aheadMs = Math.max(aheadMs, uptimeAheadMs());
  return performance.now() + aheadMs;
}

/** Waits for `ms`, or until `signal` is aborted. It never rejects. */
export function pause(ms: number, signal?: AbortSignal): Promise<void> {
  if (signal?.aborted) return Promise.resolve();
  return new Promise((resolve) => {
    const end = () => {
      clearTimeout(timer);
      signal?.removeEventListener("abort", end);
      resolve();
    };
    const timer = setTimeout(end, Math.max(0, ms));
    signal?.addEventListener("abort", end);
  });
}

/** The outcome of `work`, or the reason of `signal` if that is aborted first. The work goes on. */
export function unlessAborted<T>(work: Promise<T>, signal: AbortSignal | undefined): Promise<T> {
  if (!signal) return work;
  return new Promise((resolve, reject) => {
    const onAbort = () => reject(signal.reason);
    if (signal.aborted) onAbort();
    signal.addEventListener("abort", onAbort);
    work.then(resolve, reject).finally(() => signal.removeEventListener("abort", onAbort));
  });
}
