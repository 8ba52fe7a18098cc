// Runs a workflow's function until it waits, with no other code in between.
//
// Node runs all microtasks between two immediates, and a function that awaits only its context needs nothing else. So
// it has come to rest when the second immediate begins, and has taken the same path as in any replay.
//
// A workflow may await a promise days after it has rejected. Node would end the process for that, and so would each
// worker that replays it. All rejections between the two immediates are the workflow's, so their owner gets them instead.
//
// Rejected: a `vm` context with its own microtasks, which needs a bundler and keeps steps out of the workflow's file.
// Rejected: `AsyncLocalStorage` to tell whose a promise is, which slows down all promises of the process.

import type { EventEmitter } from "node:events";
import { setImmediate } from "node:timers";

const EVENTS = ["unhandledRejection", "rejectionHandled"];

type Listener = (...parameters: unknown[]) => void;

/** Whose function runs. */
interface Owner {
  /** Hears of a rejection that nothing awaits yet. */
  onUnhandled(error: unknown): void;
}

let running: Owner | undefined;

/** Calls `wake`, which must not throw, and resolves when all that it has set off waits. */
export function settle(owner: Owner, wake: () => void): Promise<void> {
  return new Promise((resolve) => {
    let listeners: Listener[][];
    setImmediate(() => {
      listeners = EVENTS.map((event) => replaceListeners(event, [event === "unhandledRejection" ? tellOwner : ignore]));
      running = owner;
      wake();
    });
    setImmediate(() => {
      running = undefined;
      for (const [at, event] of EVENTS.entries()) replaceListeners(event, listeners[at] ?? []);
      resolve();
    });
  });
}

/** Whether the calling code was set off by a `settle` of this owner. */
export function isSettling(owner: object): boolean {
  return running === owner;
}

/** Whether the calling code is that of any workflow. */
export function isInWorkflow(): boolean {
  return running !== undefined;
}

/** Returns the listeners that the process had. */
function replaceListeners(event: string, listeners: Listener[]): Listener[] {
  const emitter: EventEmitter = process;
  const before = emitter.rawListeners(event) as Listener[];
  for (const listener of before) emitter.off(event, listener);
  for (const listener of listeners) emitter.on(event, listener);
  return before;
}

function tellOwner(error: unknown): void {
  running?.onUnhandled(error);
}

function ignore(): void {}
