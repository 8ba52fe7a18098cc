// Calls the function of a step, of an undo, or of a query. `performActivity` says what came of it.
//
// Nothing can kill a function, so an attempt runs on after its timeout or a stop. An undo that overtook it would leave
// its effect behind. So an undo, a query and a resend wait for the attempts at their operation that this worker has.
// An ordinary retry does not, or a timeout would be of no use against a function that hangs.

import {
  type Activity,
  type ActivityReport,
  Failure,
  failureReport,
  INVALID_OUTPUT,
  performActivity,
} from "../activity.js";
import { unlessAborted } from "../clock.js";
import type { Claim } from "../shift.js";
import type { Functions } from "./app.js";
import { INVALID_INPUT } from "./failures.js";
import type { CodeAssignment } from "./protocol.js";

/** What the operation id of an undo or a query adds to that of its step. */
const SUFFIX = /:(undo|query)$/;

/** The input of an undo or a query: the step that it concerns. */
interface Concerned {
  id: string;
  arguments: unknown;
  result?: unknown;
}

export class Steps {
  readonly #app: Functions;
  readonly #warn: (message: string) => void;
  /** The attempts at steps that have not returned, with their operation ids. */
  readonly #running = new Map<Promise<unknown>, string>();

  constructor(app: Functions, warn: (message: string) => void) {
    this.#app = app;
    this.#warn = warn;
  }

  async perform(assignment: CodeAssignment, claim: Claim): Promise<ActivityReport> {
    const { code, operationId } = assignment;
    const warn = (message: string) => this.#warn(`the ${code.kind} '${code.step}' of ${code.execution}: ${message}`);
    const call = callOf(this.#app, code);
    // Only the step of a command is known to be no resend.
    const earlier = code.command === undefined ? this.#attemptsAt(operationId.replace(SUFFIX, "")) : [];
    const callAfterEarlier: Activity = async (json, task) => {
      warn("it waits for an earlier attempt at the step, which should end when its `task.signal` is aborted");
      await unlessAborted(Promise.all(earlier), task.signal);
      return call(json, task);
    };
    const attempt = performActivity(earlier.length ? callAfterEarlier : call, assignment, claim, warn);
    if (code.kind === "step") this.#running.set(attempt, operationId);
    try {
      const report = await attempt;
      if (!("error" in report) || report.error !== INVALID_OUTPUT) return report;
      // The step has had its effect, and another build may be able to write its result.
      return failureReport(
        "Quorate.Unknown",
        `TypeError: the result of '${code.step}' cannot be written: ${report.cause}`,
      );
    } finally {
      this.#running.delete(attempt);
    }
  }

  #attemptsAt(operationId: string): Promise<unknown>[] {
    const attempts = [];
    for (const [attempt, id] of this.#running) if (id === operationId) attempts.push(attempt);
    return attempts;
  }
}

function callOf({ steps, payloads }: Functions, { kind, step: name = "" }: CodeAssignment["code"]): Activity {
  return async (json, task) => {
    const step = steps.get(name);
    if (!step) throw new Error(`this build has no step '${name}'`);
    const concerned = (kind === "step" ? { arguments: json } : json) as Concerned;
    const misfit = (why: string) => new Failure(INVALID_INPUT, `The input of '${name}' does not fit: ${why}`);
    const input = payloads.accept(concerned.arguments, step.options.parse, misfit) as never;
    if (kind === "step" && step.kind === "step") return payloads.seal(await step.call(input, task));
    const withStepId = { ...task, stepId: concerned.id };
    // Nobody reads the result of an undo, so one that has no JSON must not fail it.
    if (step.kind === "undo")
      return void (await step.call(input, payloads.open(concerned.result) as never, withStepId));
    if (kind === "undo") return void (await step.call(input, withStepId));
    try {
      return { Done: true, Result: payloads.seal(await step.call(input, withStepId)) };
    } catch (error) {
      if (error instanceof Failure) return { Done: false };
      throw error;
    }
  };
}
