// Calls the function of a step, of an undo, or of a query. `performActivity` says what came of it.

import { type Activity, type ActivityReport, Failure, performActivity } from "../activity.js";
import type { Claim } from "../shift.js";
import type { App } from "./app.js";
import { INVALID_INPUT } from "./failures.js";
import type { CodeAssignment } from "./protocol.js";

/** The input of an undo or a query: the step that it concerns. */
interface Concerned {
  id: string;
  arguments: unknown;
  result?: unknown;
}

export function performStep(
  { steps, payloads }: App,
  assignment: CodeAssignment,
  claim: Claim,
  warn: (message: string) => void,
): Promise<ActivityReport> {
  const { kind, step: name = "" } = assignment.code;
  const call: Activity = async (json, task) => {
    const step = steps.get(name);
    if (!step) throw new Error(`this build has no step '${name}'`);
    const concerned = (kind === "step" ? { arguments: json } : json) as Concerned;
    const misfit = (why: string) => new Failure(INVALID_INPUT, `The input of '${name}' does not fit: ${why}`);
    const input = payloads.accept(concerned.arguments, step.options.parse, misfit) as never;
    if (step.kind === "undo") {
      return payloads.seal(
        await step.call(input, payloads.open(concerned.result) as never, { ...task, stepId: concerned.id }),
      );
    }
    if (kind === "step") return payloads.seal(await step.call(input, task));
    const withStepId = { ...task, stepId: concerned.id };
    if (kind === "undo") return payloads.seal(await step.call(input, withStepId));
    try {
      return { Done: true, Result: payloads.seal(await step.call(input, withStepId)) };
    } catch (error) {
      if (error instanceof Failure) return { Done: false };
      throw error;
    }
  };
  return performActivity(call, assignment, claim, warn);
}
