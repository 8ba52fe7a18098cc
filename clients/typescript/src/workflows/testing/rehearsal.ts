// One execution in a test. The rehearsal is the engine's only worker, so it decides what goes wrong and when.

import { AssertionError } from "node:assert";
import type { LastReceipt } from "../../exchange.js";
import type { App } from "../app.js";
import { type Statement, wholeSeconds } from "../commands.js";
import type { Arguments, Workflow } from "../definitions.js";
import { ExecutionFailed, INVALID_INPUT, TIMEOUT } from "../failures.js";
import type { Description } from "../handle.js";
import type { Received } from "../payloads.js";
import type { CodeAssignment, CodeReport, Page } from "../protocol.js";
import { Runs } from "../runs.js";
import { Engine } from "./engine.js";
import { COMMIT, nameOf, REJECTED, type StandInOptions, StandIns, type Work, withMocks } from "./stand-ins.js";

/** After so many attempts in a row that have thrown, a step is taken to be broken. */
const ATTEMPTS_MAX = 20;
const TASKS_MAX = 10_000;
/** The errors with which a step is tried for ever, although waiting mends nothing in a test. */
const BROKEN = ["Quorate.Unknown", INVALID_INPUT];

/**
 * What goes wrong at one step, commit or undo.
 *
 * | kind      | what happens                                                                                 |
 * |-----------|----------------------------------------------------------------------------------------------|
 * | `crash`   | the worker dies before the step, so the workflow is replayed                                 |
 * | `repeat`  | the worker dies after the step, before it has reported. It runs again, with its operation id |
 * | `fail`    | the step is not called, and fails for good                                                   |
 * | `stop`    | somebody stops the execution while the step runs, so nobody knows its outcome                |
 * | `timeout` | the step is not called, and this attempt times out                                           |
 */
export interface Fault {
  kind: "crash" | "repeat" | "fail" | "stop" | "timeout";
  /** The place among the rehearsal's `attempts`. */
  index: number;
}

/** One attempt at a step, a commit or an undo. */
export interface Attempt {
  name: string;
  /** Whether it belongs to the undoing. */
  isUndo: boolean;
}

export interface RehearsalOptions extends StandInOptions {
  faults?: readonly Fault[];
  /** A workflow with more tasks than this in one call of the test is taken to be endless. Default: 10,000. */
  tasksMax?: number;
  /** Hears what a worker would log. Default: `console.warn`. */
  warn?: (message: string) => void;
}

/** The execution while nothing is left to do. */
interface Rest {
  status: Description["status"];
  time: number;
  output?: string | null;
  error?: string | null;
  cause?: string | null;
  state?: string | null;
  parked?: string | null;
  waits?: string | null;
}

/** One execution. Nothing happens between the calls of its methods. */
export class Rehearsal<Result = unknown> implements AsyncDisposable {
  readonly attempts: Attempt[] = [];
  readonly faults: readonly Fault[];
  readonly #app: App;
  readonly #engine = new Engine();
  readonly #runs: Runs;
  readonly #standIns: StandIns;
  #rest: Rest = { status: "RUNNING", time: 0 };
  readonly #tasksMax: number;
  #thrownCount = 0;

  private constructor(app: App, options: RehearsalOptions) {
    const readJournal = (execution: string, from: number) => this.#engine.ask<Page>("journal", { execution, from });
    this.faults = options.faults ?? [];
    this.#app = app;
    this.#tasksMax = options.tasksMax ?? TASKS_MAX;
    this.#runs = new Runs(withMocks(app, options), "test", readJournal, options.warn ?? console.warn);
    this.#standIns = new StandIns(options, app.payloads);
  }

  /** It needs the program `quorate` on the `PATH`, or in `QUORATE_BINARY`. */
  static start<Input, Result>(
    app: App,
    workflow: Workflow<Input, Result>,
    ...rest: Arguments<Input, RehearsalOptions>
  ): Promise<Rehearsal<Result>>;
  static async start(
    app: App,
    workflow: Workflow,
    value?: unknown,
    options: RehearsalOptions = {},
  ): Promise<Rehearsal> {
    const real = [...app.workflows].filter(
      ([name]) => name === workflow.name || !Object.hasOwn(options.mocks ?? {}, name),
    );
    const timeouts = real.map(([name, it]) => [name, wholeSeconds(it.options.timeoutMs) ?? null]);
    const input = app.payloads.write(value);
    const start = { workflows: Object.fromEntries(timeouts), workflow: workflow.name, name: "test", input };
    const rehearsal = new Rehearsal(app, options);
    try {
      rehearsal.#rest.time = (await rehearsal.#engine.ask<{ time: number }>("start", start)).time;
    } catch (error) {
      rehearsal.close();
      throw error;
    }
    return rehearsal;
  }

  /** As it was after the last call. */
  get status(): Description["status"] | "PARKED" {
    return this.#rest.parked ? "PARKED" : this.#rest.status;
  }

  /** Why the execution is parked. */
  get parked(): string | undefined {
    return this.#rest.parked ?? undefined;
  }

  /** The statements of each commit that has succeeded, also as an undo. */
  get commits(): readonly Statement[][] {
    return this.#standIns.commits;
  }

  /** Lets so many milliseconds pass, with all that happens in them. */
  advance(ms = 0): Promise<void> {
    return this.#goOn(this.#rest.time + Math.round(ms));
  }

  async signal(name: string, payload?: unknown): Promise<void> {
    await this.#engine.ask("signal", { name, payload: this.#app.payloads.write(payload) });
  }

  /** Stops the execution. Its undos run with the next call. */
  async stop(): Promise<void> {
    await this.#engine.ask("stop", {});
  }

  /** What the workflow shows now, or undefined. */
  async state<State = unknown>(): Promise<State | undefined> {
    await this.advance();
    return this.#rest.state ? (this.#app.payloads.read(this.#rest.state) as State) : undefined;
  }

  /** Runs to the end, or until the execution is parked. Rejects with `AssertionError` if it would wait for ever. */
  async finish(): Promise<void> {
    await this.#goOn(null);
    if (this.status === "RUNNING")
      throw new AssertionError({ message: `the workflow does not end: ${this.#rest.waits}` });
  }

  /** Runs to the end. Rejects with `ExecutionFailed`, or with `AssertionError` if the execution is parked. */
  async result(): Promise<Received<Result>> {
    await this.finish();
    const { status, output, error, cause, parked } = this.#rest;
    if (parked) throw new AssertionError({ message: `the workflow is parked: ${parked}` });
    if (status !== "SUCCEEDED") throw new ExecutionFailed(status, error, cause);
    return this.#app.payloads.read(output ?? "null") as Received<Result>;
  }

  /** Ends the engine. A process can end without this. */
  close(): void {
    this.#engine.close();
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.close();
  }

  async #goOn(until: number | null): Promise<void> {
    for (let count = 0; count < this.#tasksMax; count++) {
      const answer = await this.#engine.ask<{ rest: Rest } | { task: Work } | { call: Work }>("next", { until });
      if ("rest" in answer) {
        this.#rest = answer.rest;
        return;
      }
      const work = "task" in answer ? answer.task : answer.call;
      if (work.code?.kind === "decision") await this.#report(work, await this.#perform(work));
      else await this.#attempt(work);
    }
    const advice = "If it polls for ever, use `advance`; if it is only long, raise `tasksMax`";
    throw new AssertionError({ message: `the workflow has not come to rest after ${this.#tasksMax} tasks. ${advice}` });
  }

  /** A task without a report times out, as that of a dead worker does. A call is the engine's own, and is made once. */
  async #attempt(work: Work): Promise<void> {
    const fault = this.faults.find(({ index }) => index === this.attempts.length)?.kind;
    const isCall = work.resource !== undefined;
    this.attempts.push({ name: nameOf(work), isUndo: work.code ? work.code.kind !== "step" : Boolean(work.undo) });
    if (fault === "fail") {
      const error = work.resource === COMMIT ? REJECTED : "Quorate.Test.Failed";
      return this.#report(work, { error, cause: "the test lets it fail" });
    }
    if (fault === "timeout" || this.#standIns.neverAnswers(work)) {
      if (fault === "stop") await this.stop();
      if (isCall) await this.#report(work, { error: TIMEOUT, cause: "the test lets it time out" });
      return;
    }
    if (fault === "crash" || fault === "repeat") this.#runs.clear();
    if (fault === "crash" && !isCall) return;
    const report = await this.#perform(work);
    this.#thrownCount = BROKEN.includes(report.error ?? "") ? this.#thrownCount + 1 : 0;
    if (this.#thrownCount >= ATTEMPTS_MAX) {
      throw new AssertionError({
        message: `'${nameOf(work)}' has thrown ${ATTEMPTS_MAX} times in a row:\n${report.cause}`,
      });
    }
    if (!fault || isCall) await this.#report(work, report);
    if (fault === "stop") await this.stop();
  }

  #perform(work: Work): Promise<CodeReport> {
    if (!work.code) return this.#standIns.perform(work);
    return this.#runs.perform(work as unknown as CodeAssignment, new AbortController());
  }

  async #report({ taskToken }: Work, report: CodeReport): Promise<void> {
    const { receipt } = await this.#engine.ask<{ receipt: LastReceipt }>("report", { taskToken, ...report });
    report.onReceipt?.(receipt);
  }
}
