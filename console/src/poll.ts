// Pages stay current by short requests, one after the other, and only while the tab is visible.
//
// Rejected: a stream for each page. Without TLS a browser opens six connections to a node for all its tabs together, so a seventh tab
// would hang. The one stream that there is, `api/watch.ts`, is therefore open in one tab at most. Also rejected: one `/v1/stream` that
// the tabs share, since each tab has a login of its own.

import { useEffect, useLayoutEffect, useState } from "preact/hooks";
import { asFailure, type Failure } from "./api/http";
import { Store, useStore } from "./store";

export const isVisible = new Store(!document.hidden);
document.addEventListener("visibilitychange", () => isVisible.set(!document.hidden));

const changes = new Store(0);

/** Lets everything on the page load again at once, because the user has changed something. */
export function refresh(): void {
  changes.set(changes.value + 1);
}

/**
 * Calls `attempt` again after the pause that it returns, while the tab is visible, and until the returned function is called. An attempt
 * that returns nothing is repeated only when the tab is shown again, or one of `restarts` changes.
 */
export function repeat(attempt: (signal: AbortSignal) => Promise<number | undefined>, ...restarts: Store<number>[]) {
  let running: AbortController | undefined;
  let timer: number | undefined;

  const stop = () => {
    running?.abort();
    clearTimeout(timer);
  };
  const start = async () => {
    stop();
    if (!isVisible.value) return;
    running = new AbortController();
    const { signal } = running;
    const pauseMs = await attempt(signal);
    if (!signal.aborted && pauseMs !== undefined) timer = setTimeout(start, pauseMs);
  };

  const endings = [stop, ...[isVisible, ...restarts].map((store) => store.subscribe(start))];
  void start();
  return () => {
    for (const end of endings) end();
  };
}

export interface Polled<T> {
  /** The last answer. It stays when a later request fails. */
  value?: T;
  /** When `value` came, by `Date.now()`. */
  answeredAt?: number;
  failure?: Failure;
}

/** The last answer, until it is `ageMaxMs` old. */
export function useFresh<T>(polled: Polled<T> | undefined, ageMaxMs: number): T | undefined {
  const endsAt = (polled?.answeredAt ?? 0) + ageMaxMs;
  const [ended, setEnded] = useState(0);
  useStore(isVisible); // the timers of a hidden tab may be late
  useEffect(() => {
    const timer = setTimeout(() => setEnded(endsAt), Math.max(endsAt - Date.now(), 0));
    return () => clearTimeout(timer);
  }, [endsAt]);
  return ended !== endsAt && Date.now() < endsAt ? polled?.value : undefined;
}

/** A function chooses the pause by the last answer. It must be the same one in each render. */
type Pause<T> = number | ((value: T | undefined) => number);

export type Load<T> = (signal: AbortSignal, last: T | undefined) => Promise<T>;

/**
 * Calls `load` again `pauseMs` after each answer. `subject` stands for all that `load` depends on: another one starts afresh.
 * Without `load`, nothing is asked. Another `version` asks again at once, and keeps the last answer until then.
 */
export function usePoll<T>(
  subject: string,
  pauseMs: Pause<T>,
  load: Load<T> | undefined,
  version?: unknown,
): Polled<T> {
  const identity = load && subject;
  const [state, setState] = useState<Polled<T> & { identity?: string }>({});

  // The request leaves before the browser draws. Otherwise each part that needs another's answer would also wait for a frame.
  useLayoutEffect(() => {
    if (!load) return;
    let value: T | undefined;
    let answeredAt: number | undefined;
    return repeat(async (signal) => {
      let failure: Failure | undefined;
      try {
        const answer = await load(signal, value);
        if (!signal.aborted) [value, answeredAt] = [answer, Date.now()];
      } catch (error) {
        failure = asFailure(error);
      }
      if (signal.aborted) return undefined;
      if (failure?.isDenied) value = undefined;
      setState({ identity, value, answeredAt, failure });
      if (failure?.isLasting) return undefined;
      return typeof pauseMs === "number" ? pauseMs : pauseMs(failure ? undefined : value);
    }, changes);
  }, [identity, pauseMs, version]);

  return state.identity === identity ? state : {};
}
