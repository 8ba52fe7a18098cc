// Functions become activities of workflows. `Shift` gets their tasks, and `performActivity` calls them.

import { type Activity, type ActivityAssignment, type ActivityReport, performActivity } from "./activity.js";
import type { Nodes } from "./failover.js";
import { type Role, Shift, type WorkerOptions, withDefaults } from "./shift.js";

/** Does the tasks of some activities. It runs once. A function must not block the event loop, or heartbeats are late. */
export class Worker implements AsyncDisposable {
  readonly #nodes: Nodes;
  readonly #options: Required<WorkerOptions>;
  readonly #activities = new Map<string, Activity>();
  readonly #stopped = new AbortController();
  #running: Promise<void> | undefined;

  constructor(nodes: Nodes, options: WorkerOptions) {
    this.#nodes = nodes;
    this.#options = withDefaults(options);
  }

  /** Has `perform` do the tasks of the activity with this name or ARN. */
  activity<Input = unknown>(name: string, perform: Activity<Input>): this {
    if (this.#running) throw new Error("the worker runs already: give it its activities before");
    if (typeof perform !== "function") throw new TypeError("an activity is a name and a function");
    this.#activities.set(name, perform as Activity);
    return this;
  }

  /**
   * Does tasks until `stop` is called or `signal` is aborted, and waits out outages and missing activities.
   * Rejects with `Refused` if the user may not run an activity, after the tasks that had begun are finished.
   */
  async run({ signal }: { signal?: AbortSignal } = {}): Promise<void> {
    if (this.#running) throw new Error("a worker runs once: make another one");
    if (!this.#activities.size) throw new Error("give the worker an activity");
    if (signal?.aborted) this.stop();
    signal?.addEventListener("abort", () => this.stop(), { signal: this.#stopped.signal });
    this.#running = new Shift(this.#nodes, this.#role(), this.#options).run(this.#stopped.signal);
    await this.#running.finally(() => this.stop());
  }

  /** Makes `run` take no more tasks, finish and report those that it has, and return. */
  stop(): void {
    this.#stopped.abort();
  }

  /** Stops, and waits for `run`, whose caller gets the error if there is one. */
  async [Symbol.asyncDispose](): Promise<void> {
    this.stop();
    await this.#running?.catch(() => {});
  }

  #role(): Role<ActivityAssignment, ActivityReport> {
    const functions = [...this.#activities.values()];
    return {
      wanted: { activities: [...this.#activities.keys()] },
      perform: (task, claim) => {
        const activity = functions[task.activity];
        if (!activity) throw new Error("a node has sent a task of an activity that the worker did not ask for");
        return performActivity(activity, task, claim, this.#options.warn);
      },
    };
  }
}
