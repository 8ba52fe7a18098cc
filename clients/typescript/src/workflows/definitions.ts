// What is known of a function that `App` has made a workflow, a step or an undo.

import type { Task } from "../activity.js";
import type { Retry } from "./commands.js";
import type { Context } from "./context.js";
import type { Parse, Payloads, Received } from "./payloads.js";

export interface WorkflowOptions<Input = unknown> {
  /** Checks the input, and makes it an `Input`. Without it, nothing checks that the input has its type. */
  parse?: Parse<Input>;
  /** After this time, an execution is undone. Like all timeouts, it is rounded up to whole seconds. Default: never. */
  timeoutMs?: number;
}

export interface StepOptions<Input = unknown> {
  /** Checks the input, and makes it an `Input`. Without it, nothing checks that the input has its type. */
  parse?: Parse<Input>;
  /** Limits each attempt. Default: no limit. */
  timeoutMs?: number;
  /** An attempt also ends when its worker has been silent for so long. Default: 10,000. */
  heartbeatMs?: number;
  retry?: Retry;
}

export interface Workflow<Input = never, Result = unknown> {
  readonly kind: "workflow";
  readonly name: string;
  readonly options: WorkflowOptions;
  readonly payloads: Payloads;
  readonly call: (ctx: Context, input: Input) => Promise<Result>;
}

export interface Step<Input = never, Result = unknown> {
  readonly kind: "step";
  readonly name: string;
  readonly options: StepOptions;
  /** The function itself, for unit tests. */
  readonly call: (input: Input, task: Task) => Result | Promise<Result>;
}

/** An undo that needs the result of its step. Any other undo can be a `Step`. */
export interface Undo<Input = never, Result = never> {
  readonly kind: "undo";
  readonly name: string;
  readonly options: StepOptions;
  readonly call: (input: Input, result: Result, task: UndoTask) => unknown;
}

/** One attempt at an undo. */
export interface UndoTask extends Task {
  /** The operation id of the step that is undone. */
  readonly stepId: string;
}

/** The last arguments of a call. The input can be left out if the function takes none. */
export type Arguments<Input, Options> = undefined extends Input
  ? [input?: NoInfer<Input>, options?: Options]
  : [input: NoInfer<Input>, options?: Options];

/** The last argument of a definition. An input that JSON would change, such as a `Date` or a `bigint`, needs `parse`. */
export type OptionsFor<Input, Options> = [Received<Input>] extends [Input]
  ? [options?: Options]
  : [optionsWithParse: Options & { parse: Parse<Input> }];
