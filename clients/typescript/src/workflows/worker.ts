// The worker of a build. It registers the workflows every few seconds, and takes the tasks of the builds that the
// answers name. `Shift` gets those tasks, and `Runs` does them.
//
// A registration counts for its user's rate. So each workflow has its own due time, and the longest due goes first:
// if each round began at the first workflow, a limit would keep the last ones out for ever.

import { pause } from "../clock.js";
import { type Answer, errorOf, isObject, messageOf, refusal, Unreachable } from "../errors.js";
import { type LastReceipt, OUTAGE_PAUSE_MS } from "../exchange.js";
import type { CallOptions, Nodes } from "../failover.js";
import { type Claim, type Role, Shift, type WorkerOptions, withDefaults } from "../shift.js";
import type { App } from "./app.js";
import { wholeSeconds } from "./commands.js";
import type { Workflow } from "./definitions.js";
import type { CodeAssignment, CodeReport, Page } from "./protocol.js";
import { Runs } from "./runs.js";

const REGISTER_EVERY_MS = 3000;
const CONCURRENCY = 64;
const EXTRA_DECISIONS_MAX = 16;
/** The attempts of a step that hangs and times out must not keep other steps out for ever. */
const ABANDON_AFTER_MS = 10_000;
/** Refusals that end by themselves. */
const PASSING = ["StateMachineDeleting", "ThrottlingException"];

export interface ServeOptions extends WorkerOptions, CallOptions {
  /** How many steps and decisions it does at once. While it is full, it takes up to 16 further decisions. Default: 64. */
  concurrency?: number;
}

/** See `Client.serve`. */
export async function serve(nodes: Nodes, app: App, options: ServeOptions): Promise<void> {
  if (!app.workflows.size) throw new Error("give the app a workflow");
  const settings = withDefaults({ ...options, concurrency: options.concurrency ?? CONCURRENCY });
  const worker = new BuildWorker(nodes, app, settings.warn);
  const stopped = new AbortController();
  const stop = () => {
    stopped.abort();
    process.off("SIGINT", stop).off("SIGTERM", stop); // a second one ends the process
  };
  if (!options.signal) process.on("SIGINT", stop).on("SIGTERM", stop);
  if (options.signal?.aborted) stop();
  options.signal?.addEventListener("abort", stop, { signal: stopped.signal });
  try {
    await worker.registerAll(stopped.signal);
    const names = [...app.workflows.keys()].join(", ");
    if (!stopped.signal.aborted)
      settings.warn(`the worker ${settings.name} serves the build ${worker.build} of ${names}`);
    await Promise.all([new Shift(nodes, worker, settings).run(stopped.signal), worker.keepRegistered(stopped.signal)]);
  } finally {
    stop();
  }
}

class BuildWorker implements Role<CodeAssignment, CodeReport> {
  wanted = { builds: [] as string[] };
  readonly extraDecisionsMax = EXTRA_DECISIONS_MAX;
  readonly abandonAfterMs = ABANDON_AFTER_MS;
  readonly build: string;
  readonly #nodes: Nodes;
  readonly #warn: (message: string) => void;
  readonly #runs: Runs;
  /** The builds that it serves of each workflow, as `WORKFLOW/BUILD`. */
  readonly #served = new Map<string, string[]>();
  /** When each workflow is to be registered next. */
  readonly #schedule: { workflow: Workflow; dueAt: number }[];
  /** The workflows whose last registration has failed. */
  readonly #troubled = new Set<string>();

  constructor(nodes: Nodes, app: App, warn: (message: string) => void) {
    this.#nodes = nodes;
    this.#schedule = [...app.workflows.values()].map((workflow) => ({ workflow, dueAt: 0 }));
    this.build = app.build;
    this.#warn = warn;
    this.#runs = new Runs(app, this.build, (...asked) => this.#readJournal(...asked), warn);
  }

  perform(task: CodeAssignment, claim: Claim): Promise<CodeReport> {
    return this.#runs.perform(task, claim);
  }

  onReceipt(_: CodeAssignment, report: CodeReport, receipt: LastReceipt): void {
    report.onReceipt?.(receipt);
  }

  /** Returns when each workflow has been registered once. Waits out outages, and rejects with a refusal. */
  async registerAll(stopped: AbortSignal): Promise<void> {
    while (!stopped.aborted) {
      await this.#registerDue();
      if (this.#served.size === this.#schedule.length) return;
      await pause(OUTAGE_PAUSE_MS, stopped);
    }
  }

  async keepRegistered(stopped: AbortSignal): Promise<void> {
    for (;;) {
      await pause(OUTAGE_PAUSE_MS, stopped);
      if (stopped.aborted) return;
      await this.#registerDue().catch(() => {}); // it is told, and executions that have begun still need this worker
    }
  }

  /** Ends at the first failure, and rejects if that is a refusal. */
  async #registerDue(): Promise<void> {
    const due = this.#schedule.filter(({ dueAt }) => dueAt <= performance.now());
    for (const entry of due.sort((one, other) => one.dueAt - other.dueAt)) {
      const { name } = entry.workflow;
      entry.dueAt = performance.now() + REGISTER_EVERY_MS;
      try {
        await this.#register(entry.workflow);
        this.#troubled.delete(name);
      } catch (error) {
        if (!this.#troubled.size) this.#warn(`cannot register '${name}': ${messageOf(error)}`);
        this.#troubled.add(name);
        if (!(error instanceof Unreachable)) throw error;
        entry.dueAt = performance.now();
        return;
      }
    }
  }

  async #register({ name, options }: Workflow): Promise<void> {
    const body = JSON.stringify({ build: this.build, timeoutSeconds: wholeSeconds(options.timeoutMs) });
    const answer = await this.#nodes.request("POST", `/v1/workflows/${name}/builds`, { body, idempotent: true });
    const { current, adopts } = bodyOf<{ current: string; adopts: string[] }>(answer);
    const builds = [this.build, ...adopts].map((build) => `${name}/${build}`);
    this.#runs.newestBuilds.set(name, current);
    this.#served.set(name, builds);
    this.wanted = { builds: [...this.#served.values()].flat() };
  }

  async #readJournal(execution: string, from: number, { signal }: Claim): Promise<Page | undefined> {
    const path = `/v1/executions/${encodeURIComponent(execution)}/journal?from=${from}`;
    while (!signal.aborted) {
      try {
        const answer = await this.#nodes.request("GET", path);
        return answer.status === 404 ? undefined : bodyOf<Page>(answer);
      } catch (error) {
        if (!(error instanceof Unreachable)) throw error;
      }
      await pause(OUTAGE_PAUSE_MS, signal);
    }
    return undefined;
  }
}

/** Throws `Unreachable` for what passes by itself, and `Refused` for the rest. */
function bodyOf<Body>(answer: Answer): Body {
  if (answer.status === 200) return answer.body as Body;
  const isPassing = answer.status >= 500 || (isObject(answer.body) && PASSING.includes(String(answer.body.exception)));
  throw isPassing ? new Unreachable(refusal(answer)) : errorOf(answer);
}
