// What a workflow, and whoever waits for one, can catch.

import { Failure } from "../activity.js";

export const TIMEOUT = "States.Timeout";
export const INVALID_INPUT = "Quorate.Worker.InvalidInput";

/** A step, or anything else that a workflow has awaited, has failed for good. Uncaught, it fails the workflow. */
export class StepFailed extends Failure {
  override name = "StepFailed";
}

/** No signal came in time, or the last attempt of a step took too long. */
export class TimedOut extends StepFailed {
  override name = "TimedOut";
}

/** An execution has ended without a result. */
export class ExecutionFailed extends StepFailed {
  override name = "ExecutionFailed";
  /** `FAILED`, `TIMED_OUT` or `ABORTED`. */
  readonly status: string;

  constructor(status: string, error?: string | null, cause?: string | null) {
    super(error || status, cause ?? "");
    this.status = status;
  }
}

/** The workflow awaits what it has cancelled. That is no `Failure`, so it parks the execution unless it is caught. */
export class Cancelled extends Error {
  override name = "Cancelled";

  constructor() {
    super("the workflow has cancelled this");
  }
}

/** The error for the outcome of a command. */
export function failureOf(error = "", cause = ""): StepFailed {
  return error === TIMEOUT ? new TimedOut(error, cause) : new StepFailed(error, cause);
}

/** The same for a child, whose description is the cause. */
export function failureOfChild(error = "", cause = ""): StepFailed {
  if (error !== "States.TaskFailed") return failureOf(error, cause);
  try {
    const described = JSON.parse(cause);
    return new ExecutionFailed(described.Status, described.Error, described.Cause);
  } catch {
    return new ExecutionFailed("FAILED", error, cause); // the description was too long for a cause
  }
}

/** The failure that an error stands for, unless it is a bug. `Promise.any` rejects with a group of them. */
export function failureIn(error: unknown): Failure | undefined {
  if (error instanceof Failure) return error;
  const failures = error instanceof AggregateError ? error.errors.map(failureIn) : [];
  return failures.every(Boolean) ? failures[0] : undefined;
}
