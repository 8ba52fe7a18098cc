// Runs a workflow's function until it waits, with no other code in between.
//
// Node runs all microtasks between two immediates, and a function that awaits only its context needs nothing else. So
// it has come to rest when the second immediate begins, and has taken the same path as in any replay.
//
// A workflow may await a promise days after it has rejected. Node would end the process for that, and so would each
// worker that replays it. All rejections between the two immediates are the workflow's, so their owner gets them instead.
// Replacing the listeners of the process for that is dear, so the functions that are woken together share one replacement.
//
// Rejected: a `vm` context with its own microtasks, which needs a bundler and keeps steps out of the workflow's file.
// Rejected: `AsyncLocalStorage` to tell whose a promise is, which slows down all promises of the process.

import type { EventEmitter } from "node:events";
import { nextTick } from "node:process";
import { setImmediate } from "node:timers";

const EVENTS = ["unhandledRejection", "rejectionHandled"];

type Listener = (...parameters: unknown[]) => void;

/** Whose function runs. */
interface Owner {
  /** Hears of a rejection that nothing awaits yet. */
  onUnhandled(error: unknown): void;
}

/** One call of `settle`. */
interface Turn {
  owner: Owner;
  wake: () => void;
  resolve: () => void;
}

let running: Owner | undefined;
const waiting: Turn[] = [];

/** Calls `wake`, which must not throw, and resolves when all that it has set off waits. */
export function settle(owner: Owner, wake: () => void): Promise<void> {
  return new Promise((resolve) => {
    if (!waiting.length) nextTick(scheduleTurns);
    waiting.push({ owner, wake, resolve });
  });
}

/** The immediates are set together, so no other one comes between them. No caller goes on before the last one. */
function scheduleTurns(): void {
  const turns = waiting.splice(0);
  let listeners: Listener[][];
  setImmediate(() => {
    listeners = EVENTS.map((event) => replaceListeners(event, [event === "unhandledRejection" ? tellOwner : ignore]));
  });
  for (const turn of turns) setImmediate(begin, turn);
  setImmediate(() => {
    running = undefined;
    for (const [at, event] of EVENTS.entries()) replaceListeners(event, listeners[at] ?? []);
    for (const { resolve } of turns) resolve();
  });
}

function begin({ owner, wake }: Turn): void {
  running = owner;
  wake();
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
