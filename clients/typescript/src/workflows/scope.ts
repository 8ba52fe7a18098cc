// Cancellation. A promise has none, so each one that a context gives has a method for it.
//
// An async function of the user's returns a plain promise. To be cancelled, it runs in a scope, which knows what the
// function has asked for.

import { Cancelled } from "./failures.js";

/** How often a cancelled scope refuses new work. Afterwards that work never ends, or a loop that catches would spin. */
const REFUSALS_MAX = 100;

/** The promise of something that a workflow has asked for. */
export interface Pending<Value> extends Promise<Value> {
  /** Rejects it with `Cancelled`, and ends its step, timer, wait or child. Does nothing if it has its outcome. */
  cancel(): void;
}

/** Begins some work, and returns what cancels it. */
export type Begin<Value> = (resolve: (value: Value) => void, reject: (error: unknown) => void) => () => void;

/** The work that one context has begun. */
export class Scope {
  readonly #parent: Scope | undefined;
  readonly #pending = new Set<() => void>();
  #isCancelled = false;
  #refusalCount = 0;

  constructor(parent?: Scope) {
    this.#parent = parent;
  }

  /** Whether this is `outer`, or was made inside it. */
  isWithin(outer: Scope): boolean {
    return this === outer || (this.#parent?.isWithin(outer) ?? false);
  }

  begin<Value>(begin: Begin<Value>): Pending<Value> {
    let cancel = () => {};
    const promise = new Promise<Value>((resolve, reject) => {
      if (this.#isCancelled) {
        if (this.#refusalCount++ < REFUSALS_MAX) reject(new Cancelled());
        return;
      }
      const cancelWork = begin(
        (value) => this.#pending.delete(cancel) && resolve(value),
        (error) => this.#pending.delete(cancel) && reject(error),
      );
      cancel = () => {
        if (!this.#pending.delete(cancel)) return;
        cancelWork();
        promise.catch(() => {}); // a real timer may have called this, and its rejections would end the process
        reject(new Cancelled());
      };
      this.#pending.add(cancel);
    });
    return Object.assign(promise, { cancel });
  }

  /** Cancels all that is pending, and all that is begun later. */
  cancel(): void {
    this.#isCancelled = true;
    for (const cancel of this.#pending) cancel();
  }
}
