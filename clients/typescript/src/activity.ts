// Calls the function of an activity, and says what came of it.
//
// | the function                          | the task                                  | may it have had an effect? |
// |---------------------------------------|-------------------------------------------|----------------------------|
// | returns a value                       | succeeds                                  | yes                        |
// | throws a `Failure`                    | fails with that name                      | no, so it is not undone    |
// | throws anything else                  | fails with `Quorate.Unknown`              | yes                        |
// | returns more than 256 KiB, or no JSON | fails with `Quorate.Worker.InvalidOutput` | yes                        |

import { describeError, messageOf } from "./errors.js";
import type { Assignment } from "./exchange.js";
import { parsePayload, stringifyPayload } from "./payload.js";
import type { Claim } from "./shift.js";

export const INVALID_OUTPUT = "Quorate.Worker.InvalidOutput";

/** The limits of a node on one report. */
const OUTPUT_BYTES_MAX = 256 << 10;
const ERROR_CHARS_MAX = 256;
const CAUSE_CHARS_MAX = 32_768;

/** Thrown by a function to say that no attempt with this operation id has had an effect. */
export class Failure extends Error {
  override name = "Failure";
  /** The name that `Retry` and `Catch` match. */
  readonly error: string;
  override readonly cause: string;

  constructor(error: string, cause = "") {
    super(cause ? `${error}: ${cause}` : error);
    this.error = error;
    this.cause = cause;
  }
}

/** One attempt at a task. */
export interface Task {
  /** The same for all attempts. A task can come again, so give it to whatever the function changes, as idempotency key. */
  readonly operationId: string;
  /** Aborted when the task has timed out or was stopped. The function's result does not count then. */
  readonly signal: AbortSignal;
  /** The W3C `traceparent` of this attempt, if its execution is traced. */
  readonly traceParent: string | undefined;
}

/** Gets the input of a task, and returns its result or a promise of it. Nothing checks that the input has this type. */
export type Activity<Input = unknown> = (input: Input, task: Task) => unknown;

/** A task of an activity, as a node sends it. */
export interface ActivityAssignment extends Assignment {
  /** The index of its activity in the request. */
  activity: number;
  input: string;
  operationId: string;
  traceParent?: string;
}

export type ActivityReport = { output: string } | { error: string; cause: string };

/** Node makes a signal when it is first read, and most functions never read it. So `signal` is a getter. */
class ClaimedTask implements Task {
  /**
   * An own member, so that `{ ...task }` has it. All tasks share the getter: V8 keeps a getter of an object literal,
   * and all that it refers to, until a full garbage collection.
   */
  static readonly #SIGNAL = {
    enumerable: true,
    get(this: ClaimedTask) {
      return this.#claim.signal;
    },
  };
  readonly operationId: string;
  readonly traceParent: string | undefined;
  declare readonly signal: AbortSignal;
  readonly #claim: Claim;

  constructor({ operationId, traceParent }: ActivityAssignment, claim: Claim) {
    this.operationId = operationId;
    this.traceParent = traceParent;
    this.#claim = claim;
    Object.defineProperty(this, "signal", ClaimedTask.#SIGNAL);
  }
}

/** Calls the function, and returns the members of its final report. */
export async function performActivity(
  activity: Activity,
  assignment: ActivityAssignment,
  claim: Claim,
  warn: (message: string) => void,
): Promise<ActivityReport> {
  const task = new ClaimedTask(assignment, claim);
  let result: unknown;
  try {
    result = await activity(parsePayload(assignment.input), task);
  } catch (error) {
    if (error instanceof Failure) return failureReport(error.error, error.cause);
    const cause = describeError(error);
    if (!claim.signal.aborted) warn(`the task ${task.operationId} has failed: ${cause}`);
    return failureReport("Quorate.Unknown", cause);
  }
  const report = resultReport(result);
  if ("error" in report) warn(`the result of the task ${task.operationId} cannot be written: ${report.cause}`);
  return report;
}

/** The report of a result, or of the failure to write it. */
function resultReport(result: unknown): ActivityReport {
  let output: string;
  try {
    output = stringifyPayload(result);
  } catch (error) {
    return failureReport(INVALID_OUTPUT, messageOf(error));
  }
  if (Buffer.byteLength(output) <= OUTPUT_BYTES_MAX) return { output };
  return failureReport(INVALID_OUTPUT, `The result has more than ${OUTPUT_BYTES_MAX} bytes.`);
}

/** The report of a failure. A node would refuse the whole request for a text that is too long or no Unicode. */
export function failureReport(error: string, cause: string): ActivityReport {
  const cut = (text: string, charsMax: number) => String(text).slice(0, charsMax).toWellFormed();
  return { error: cut(error, ERROR_CHARS_MAX), cause: cut(cause, CAUSE_CHARS_MAX) };
}
