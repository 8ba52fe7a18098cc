// The worker of a build. It registers the workflows every few seconds, and takes the tasks of the builds that the
// answers name. `Shift` gets those tasks, and `Runs` does them.

import { pause } from "../clock.js";
import { type Answer, errorOf, isObject, messageOf, refusal, Unreachable } from "../errors.js";
import { type LastReceipt, OUTAGE_PAUSE_MS } from "../exchange.js";
import type { CallOptions, Nodes } from "../failover.js";
import { type Claim, type Role, Shift, type WorkerOptions, withDefaults } from "../shift.js";
import type { App } from "./app.js";
import { wholeSeconds } from "./commands.js";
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
    while (!stopped.signal.aborted && !(await worker.register())) await pause(OUTAGE_PAUSE_MS, stopped.signal);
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
  readonly #app: App;
  readonly #warn: (message: string) => void;
  readonly #runs: Runs;
  /** The builds that it serves of each workflow, as `WORKFLOW/BUILD`. */
  readonly #served = new Map<string, string[]>();
  #isTroubleTold = false;

  constructor(nodes: Nodes, app: App, warn: (message: string) => void) {
    this.#nodes = nodes;
    this.#app = app;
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

  /** Returns false if the cluster is away, and rejects with its refusals. */
  async register(): Promise<boolean> {
    try {
      for (const { name, options } of this.#app.workflows.values()) {
        const body = JSON.stringify({ build: this.build, timeoutSeconds: wholeSeconds(options.timeoutMs) });
        const answer = await this.#nodes.request("POST", `/v1/workflows/${name}/builds`, { body, idempotent: true });
        const { current, adopts } = bodyOf<{ current: string; adopts: string[] }>(answer);
        this.#runs.newestBuilds.set(name, current);
        this.#served.set(
          name,
          [this.build, ...adopts].map((build) => `${name}/${build}`),
        );
      }
    } catch (error) {
      if (!(error instanceof Unreachable)) throw error;
      this.#tell(`${error.message}. Trying again`);
      return false;
    } finally {
      this.wanted = { builds: [...this.#served.values()].flat() };
    }
    this.#isTroubleTold = false;
    return true;
  }

  async keepRegistered(stopped: AbortSignal): Promise<void> {
    let pauseMs = REGISTER_EVERY_MS;
    for (;;) {
      await pause(pauseMs, stopped);
      if (stopped.aborted) return;
      try {
        pauseMs = (await this.register()) ? REGISTER_EVERY_MS : OUTAGE_PAUSE_MS;
      } catch (error) {
        // Executions that have begun still need this worker.
        this.#tell(`cannot register the build: ${messageOf(error)}`);
        pauseMs = REGISTER_EVERY_MS;
      }
    }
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

  #tell(trouble: string): void {
    if (!this.#isTroubleTold) this.#warn(trouble);
    this.#isTroubleTold = true;
  }
}

/** Throws `Unreachable` for what passes by itself, and `Refused` for the rest. */
function bodyOf<Body>(answer: Answer): Body {
  if (answer.status === 200) return answer.body as Body;
  const isPassing = answer.status >= 500 || (isObject(answer.body) && PASSING.includes(String(answer.body.exception)));
  throw isPassing ? new Unreachable(refusal(answer)) : errorOf(answer);
}
