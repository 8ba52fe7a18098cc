// A program's workflows and steps, and the name of this version of them.

import type { Task } from "../activity.js";
import { hashOfProgram } from "./build.js";
import type { Context } from "./context.js";
import type { OptionsFor, Step, StepOptions, Undo, UndoTask, Workflow, WorkflowOptions } from "./definitions.js";
import { type Codec, Payloads } from "./payloads.js";
import { isInWorkflow } from "./settle.js";

const NAME = /^[\w.-]{1,64}$/;

export interface AppOptions {
  /** Names this version of the code. Default: `QUORATE_BUILD`, or else a hash of the files with the definitions and their imports. */
  build?: string;
  /** Encrypts inputs, results, signals and shown state. */
  codec?: Codec;
}

/** What a worker needs of an app to do its tasks. */
export type Functions = Pick<App, "workflows" | "steps" | "payloads">;

/** Collects workflows and steps. `Client.serve` runs them. */
export class App {
  readonly workflows = new Map<string, Workflow>();
  readonly steps = new Map<string, Step | Undo>();
  readonly payloads: Payloads;
  readonly #build: string | undefined;
  readonly #files = new Set<string>();

  constructor({ build, codec }: AppOptions = {}) {
    this.#build = build;
    this.payloads = new Payloads(codec);
  }

  /** Defines a workflow. The function is replayed, so it may await only what its context gives it. */
  workflow<Input = void, Result = void>(
    name: string,
    call: (ctx: Context<NoInfer<Input>>, input: Input) => Promise<Result>,
    ...[options]: OptionsFor<Input, WorkflowOptions<Input>>
  ): Workflow<Input, Result> {
    return this.#add(this.workflows, { kind: "workflow", name, call, options: options ?? {}, payloads: this.payloads });
  }

  /** Defines a step. It can run twice, so give `task.operationId` to whatever it changes. */
  step<Input = void, Result = void>(
    name: string,
    call: (input: Input, task: Task) => Result | Promise<Result>,
    ...[options]: OptionsFor<Input, StepOptions<Input>>
  ): Step<Input, Result> {
    return this.#add(this.steps, { kind: "step", name, call, options: options ?? {} });
  }

  /** Defines an undo that also gets the result of its step. With `unknown: "undo"`, there may be none. */
  undo<Input = void, Result = unknown>(
    name: string,
    call: (input: Input, result: Result, task: UndoTask) => unknown,
    ...[options]: OptionsFor<Input, StepOptions<Input>>
  ): Undo<Input, Result> {
    return this.#add(this.steps, { kind: "undo", name, call, options: options ?? {} });
  }

  /** The name of this version of the code. */
  get build(): string {
    const named = this.#build || process.env.QUORATE_BUILD;
    if (named) return named;
    try {
      return hashOfProgram(this.#files);
    } catch (cause) {
      throw new Error("the source of the workflows cannot be read, so name the build: new App({ build })", { cause });
    }
  }

  #add<Known extends Workflow | Step | Undo, New extends Known>(known: Map<string, Known>, definition: New): New {
    const { kind, name, call } = definition;
    if (typeof name !== "string" || typeof call !== "function")
      throw new TypeError(`a ${kind} is a name and a function`);
    if (!NAME.test(name)) throw new RangeError(`a name has 1 to 64 letters, digits and _-., unlike '${name}'`);
    if (known.has(name)) throw new RangeError(`two functions have the name '${name}'`);
    const added = kind === "workflow" ? definition : { ...definition, call: outsideWorkflows(name, call) };
    known.set(name, added);
    this.#files.add(fileThatCalls(this[kind]));
    return added;
  }
}

/** A step that a workflow called itself would have its effect in each replay. */
function outsideWorkflows(name: string, call: (...parameters: never[]) => unknown): typeof call {
  return (...parameters) => {
    if (isInWorkflow()) throw new TypeError(`a workflow calls '${name}' with \`ctx.step(${name}, input)\``);
    return call(...parameters);
  };
}

/** The path or the URL of the code that is calling `callee`. */
function fileThatCalls(callee: (...parameters: never[]) => unknown): string {
  const { prepareStackTrace, stackTraceLimit } = Error;
  try {
    Error.stackTraceLimit = 10;
    Error.prepareStackTrace = (_, sites) => sites.map((site) => site.getFileName()).find(Boolean);
    const trace: { stack?: string } = {};
    Error.captureStackTrace(trace, callee);
    return trace.stack ?? "";
  } finally {
    Object.assign(Error, { prepareStackTrace, stackTraceLimit });
  }
}
