// The runs that a worker has in memory. One task at a time has the turn at a run.

import type { Run } from "./run.js";

/** How many runs stay in memory. */
const RUNS_MAX = 2000;

/** The place of one run. */
export class Slot {
  run: Run | undefined;
  #isTaken = false;
  readonly #waiters = new Set<() => void>();

  /** Waits for the turn, and says whether it came in time. */
  async take(withinMs?: number): Promise<boolean> {
    if (!this.#isTaken) {
      this.#isTaken = true;
      return true;
    }
    return new Promise((resolve) => {
      const end = (hasTurn: boolean) => {
        clearTimeout(timer);
        this.#waiters.delete(waiter);
        resolve(hasTurn);
      };
      const waiter = () => end(true);
      const timer = withinMs === undefined ? undefined : setTimeout(end, withinMs, false);
      this.#waiters.add(waiter);
    });
  }

  /** Gives the turn to the task that has waited longest. */
  release(): void {
    const [next] = this.#waiters;
    if (next) next();
    else this.#isTaken = false;
  }

  get isUnused(): boolean {
    return !this.run && !this.#isTaken;
  }
}

/** Forgets the run that was used longest ago. A task that has its slot goes on with that. */
export class Slots {
  readonly #byRun = new Map<string, Slot>();

  find(runId: string): Slot | undefined {
    const slot = this.#byRun.get(runId);
    if (slot) {
      this.#byRun.delete(runId);
      this.#byRun.set(runId, slot);
    }
    return slot;
  }

  findOrAdd(runId: string): Slot {
    const found = this.find(runId);
    if (found) return found;
    if (this.#byRun.size >= RUNS_MAX) this.#byRun.delete(this.#byRun.keys().next().value ?? "");
    const slot = new Slot();
    this.#byRun.set(runId, slot);
    return slot;
  }

  release(runId: string, slot: Slot): void {
    slot.release();
    if (slot.isUnused && this.#byRun.get(runId) === slot) this.#byRun.delete(runId);
  }

  clear(): void {
    this.#byRun.clear();
  }
}
