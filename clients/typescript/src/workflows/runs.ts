// Does the tasks of a build, with the runs of its workflows in memory.
//
// A run that has made a decision is ahead of the journal until the receipt comes, so it keeps the turn for that time.
//
// | event                                            | action                                                    |
// |--------------------------------------------------|-----------------------------------------------------------|
// | a step returns, and its run waits only for that  | decide at once, and report both together                  |
// | a decision task comes                            | replay what the run has missed of the journal, and decide |
// | the code differs from the journal, or has a bug  | fail the decision task, which parks the execution         |
// | the receipt is not `decided`, or the run is over | forget the run                                            |

import { Failure, failureReport } from "../activity.js";
import { describeError } from "../errors.js";
import { parsePayload } from "../payload.js";
import type { Claim } from "../shift.js";
import type { Functions } from "./app.js";
import { Context } from "./context.js";
import { Differs } from "./difference.js";
import { INVALID_INPUT } from "./failures.js";
import type { CodeAssignment, CodeReport, Outcome, Page, Question } from "./protocol.js";
import { Run } from "./run.js";
import { type Slot, Slots } from "./slots.js";
import { Steps } from "./steps.js";

/** The longest decision that fits into a request however it has to be escaped. */
const DECISION_BYTES_MAX = 700 << 10;
/** How long a step's result waits for the receipt of the decision before it. */
const TURN_WAIT_MS = 500;

type Code = CodeAssignment["code"];

/** Gives a page of an execution's journal from this decision on, or undefined if the task is over. */
export type ReadJournal = (execution: string, from: number, claim: Claim) => Promise<Page | undefined>;

export class Runs {
  /** The current build of each workflow, as far as it is known. */
  readonly newestBuilds = new Map<string, string>();
  readonly #app: Functions;
  readonly #build: string;
  readonly #readJournal: ReadJournal;
  readonly #warn: (message: string) => void;
  readonly #slots = new Slots();
  readonly #steps: Steps;

  constructor(app: Functions, build: string, readJournal: ReadJournal, warn: (message: string) => void) {
    this.#app = app;
    this.#build = build;
    this.#readJournal = readJournal;
    this.#warn = warn;
    this.#steps = new Steps(app, warn);
  }

  async perform(task: CodeAssignment, claim: Claim): Promise<CodeReport> {
    const { code } = task;
    const begunAt = performance.now();
    if (code.kind === "decision") return this.#onQuestion(code, JSON.parse(task.input), claim, begunAt);
    const report = await this.#steps.perform(task, claim);
    if (code.command === undefined || !("output" in report)) return report;
    const { output } = report;
    const decided = await this.#onResult(code, { command: code.command, output }, begunAt);
    return decided ? { output, decision: decided.decision, onReceipt: decided.onReceipt } : report;
  }

  /** Forgets all runs, as a crash does. */
  clear(): void {
    this.#slots.clear();
  }

  async #onResult(code: Code, outcome: Outcome, begunAt: number): Promise<CodeReport | undefined> {
    const slot = this.#slots.find(code.run);
    if (!slot || !(await slot.take(TURN_WAIT_MS))) return undefined;
    try {
      if (slot.run?.waitsOnlyForStep(outcome.command))
        return await this.#decide(slot, slot.run, code, [outcome], begunAt);
    } catch {
      slot.run = undefined; // the decision task meets the same error, and parks
    }
    this.#slots.release(code.run, slot);
    return undefined;
  }

  async #onQuestion(code: Code, question: Question, claim: Claim, begunAt: number): Promise<CodeReport> {
    const slot = this.#slots.findOrAdd(code.run);
    await slot.take();
    let report: CodeReport;
    try {
      const run = await this.#catchUp(slot, code, question, claim);
      if (run) return await this.#decide(slot, run, code, question.outcomes, begunAt);
      report = { output: "null" }; // no decision task takes a result, so this only ends it here
    } catch (error) {
      slot.run = undefined;
      report = failureReport("Quorate.Parked", this.#reasonFor(error));
      this.#warn(`${code.execution} is parked. ${report.cause}`);
    }
    this.#slots.release(code.run, slot);
    return report;
  }

  /** The slot's turn ends with the receipt. */
  async #decide(slot: Slot, run: Run, code: Code, outcomes: Outcome[], begunAt: number): Promise<CodeReport> {
    const nowMs = code.time + Math.round(performance.now() - begunAt);
    const newestBuild = this.newestBuilds.get(workflowOf(code)) ?? this.#build;
    const decision = await run.decide(nowMs, outcomes, this.#build, newestBuild);
    const text = JSON.stringify(decision);
    if (Buffer.byteLength(text) > DECISION_BYTES_MAX) {
      throw new RangeError(`the workflow sends more than ${DECISION_BYTES_MAX} bytes at once`);
    }
    return {
      decision: text,
      onReceipt: (receipt) => {
        if (receipt !== "decided" || decision.end) slot.run = undefined;
        this.#slots.release(code.run, slot);
      },
    };
  }

  /** The run as it is after the decision that the question follows, or undefined if another one has ended the task. */
  async #catchUp(slot: Slot, code: Code, question: Question, claim: Claim): Promise<Run | undefined> {
    if (question.input !== undefined) slot.run ??= this.#begin(code, question.input);
    while (slot.run?.last !== question.after) {
      const from = slot.run?.length ?? 0;
      const page = await this.#readJournal(code.execution, from, claim);
      if (page?.run !== code.run || page.length !== question.decisions) return undefined;
      const run = slot.run ?? this.#begin(code, page.input);
      slot.run = run;
      if (page.decisions[0]?.after === run.last) {
        for (const entry of page.decisions) await run.replay(entry);
      } else if (from > 0) {
        slot.run = undefined; // the cluster was restored from a backup
      } else if (run.last !== question.after) {
        return undefined;
      }
    }
    return slot.run;
  }

  #begin(code: Code, text: string): Run {
    const { workflows, steps, payloads } = this.#app;
    const workflow = workflows.get(workflowOf(code));
    if (!workflow) throw new Error(`this build has no workflow '${workflowOf(code)}'`);
    const misfit = (why: string) => new Failure(INVALID_INPUT, `The input of '${workflow.name}' does not fit: ${why}`);
    const warn = (message: string) => this.#warn(`${code.execution}: ${message}`);
    return new Run(code.run, payloads, warn, async (run) => {
      const input = payloads.accept(parsePayload(text), workflow.options.parse, misfit) as never;
      const ctx = new Context({ run, steps, payloads, execution: code.execution, drawCount: 0 });
      return payloads.write(await workflow.call(ctx, input));
    });
  }

  #reasonFor(error: unknown): string {
    return error instanceof Differs
      ? `The build ${this.#build} differs from the journal. ${error.message} Redrive it with a build that fits.`
      : `The build ${this.#build} has thrown an error. Redrive it with a build that mends that.\n${describeError(error)}`;
  }
}

function workflowOf({ execution }: Code): string {
  return execution.split(":")[6] ?? "";
}
