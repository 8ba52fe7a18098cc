// How watches and observers wait out a time in which no node answers.

import { pause } from "./clock.js";
import { Unreachable } from "./errors.js";

/** How often to ask while no node answers, or nobody leads. */
export const POLL_INTERVAL_MS = 200;
/** How long to go on while no node answers. */
const OUTAGE_MS_MAX = 10_000;

/** Repeats `read` while it rejects with `Unreachable`, for 10 seconds at most. */
export async function patiently<T>(read: () => Promise<T>, signal: AbortSignal | undefined): Promise<T> {
  const until = performance.now() + OUTAGE_MS_MAX;
  for (;;) {
    try {
      return await read();
    } catch (error) {
      if (!(error instanceof Unreachable) || performance.now() >= until) throw error;
    }
    await pause(POLL_INTERVAL_MS, signal);
    signal?.throwIfAborted();
  }
}
