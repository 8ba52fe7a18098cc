// All that a workflow can ask for. Each call starts its work at once, and returns a promise that can be cancelled.

import { createHash } from "node:crypto";
import { messageOf } from "../errors.js";
import { parsePayload, stringifyPayload } from "../payload.js";
import type { Retry, Row, State, Statement, WhenUnknown } from "./commands.js";
import * as commands from "./commands.js";
import type { Arguments, Step, StepOptions, Undo, Workflow } from "./definitions.js";
import { failureOf, failureOfChild, TIMEOUT } from "./failures.js";
import { type Parse, type Payloads, PLAIN, type Received } from "./payloads.js";
import type { Outcome } from "./protocol.js";
import type { Command, Run } from "./run.js";
import { type Pending, Scope } from "./scope.js";

const NAME_CHARS_MAX = 64;

export interface UndoOptions<Input = never, Result = never> {
  /** Is called with the same input if the workflow later fails, is stopped or times out. */
  undo?: Step<Input> | Undo<Input, Received<Result>>;
}

export interface StepCallOptions<Input = never, Result = never> extends UndoOptions<Input, Result> {
  /** What happens before the undo if nobody knows whether the step has had its effect. Default: `retry`. */
  unknown?: WhenUnknown<Input, Result>;
  /** Once it has succeeded, nothing is undone. No later step may have an undo. */
  pivot?: boolean;
}

export interface ChildOptions<Input = never, Result = never> extends UndoOptions<Input, Result> {
  /** The name of the execution. Default: a new one. */
  name?: string;
}

export interface CommitOptions {
  undo?: readonly Statement[];
  pivot?: boolean;
  retry?: Retry;
}

/** What all contexts of one run share. */
export interface Shared {
  readonly run: Run;
  readonly steps: ReadonlyMap<string, Step | Undo>;
  readonly payloads: Payloads;
  /** The ARN of the execution. */
  readonly execution: string;
  drawCount: number;
}

/** How a command is treated. `read` makes the result of its output, and `fail` the error of its failure. */
interface Treatment {
  kind?: Command["kind"];
  read?: (output: string) => unknown;
  fail?: typeof failureOf;
}

/** The first argument of a workflow. The function is replayed, so it gets time, chance and all other input from here. */
export class Context<WorkflowInput = unknown> {
  /** The name of the execution. */
  readonly name: string;
  readonly #shared: Shared;
  readonly #scope: Scope;
  /** How the ARNs of the execution's region and account begin. */
  readonly #home: string;

  constructor(shared: Shared, scope = new Scope()) {
    const parts = shared.execution.split(":");
    this.name = parts.slice(7).join(":");
    this.#home = `${parts.slice(0, 5).join(":")}:`;
    this.#shared = shared;
    this.#scope = scope;
  }

  /** Has a worker call a step, and keeps the result. Rejects with `StepFailed`. */
  step<Input, Result>(
    step: Step<Input, Result>,
    ...[input, options]: Arguments<Input, StepCallOptions<NoInfer<Input>, NoInfer<Result>>>
  ): Pending<Received<Result>> {
    const { undo, unknown, pivot } = options ?? {};
    const { payloads } = this.#shared;
    if (step?.kind !== "step") throw new TypeError("`ctx.step` takes what `app.step` has returned");
    this.#checkKnown(step);
    if (undo) this.#checkKnown(undo);
    if (unknown && typeof unknown !== "string") this.#checkKnown(unknown);
    const state = commands.step(this.#home, step, { undo, unknown, pivot });
    return this.#ask(step.name, state, payloads.write(input), { kind: "step", read: (text) => payloads.read(text) });
  }

  /** Waits without a worker, for so many milliseconds or until a time. */
  sleep(ms: number | Date): Pending<void> {
    const end = ms instanceof Date ? ms : new Date(this.#shared.run.nowMs + Math.ceil(ms));
    return this.#ask("sleep", commands.SLEEP, `"${end.toISOString()}"`, { kind: "timer", read: () => undefined });
  }

  /**
   * The payload of the next signal with this name, which may have come before. Rejects with `TimedOut`.
   * A signal that `parse` refuses is logged and dropped: its sender is wrong, which is no reason to undo the execution.
   */
  signal<Payload = unknown>(
    name: string,
    options: { timeoutMs?: number; parse?: Parse<Payload> } = {},
  ): Pending<Payload> {
    const { run, payloads } = this.#shared;
    const { timeoutMs, parse = (json) => json as Payload } = options;
    const input = stringifyPayload({ Name: name });
    const begunMs = run.nowMs;
    return this.#scope.begin((resolve, reject) => {
      const wait = (leftMs: number | undefined) => {
        const state = commands.task(`${commands.SERVICE}quorate:waitForSignal`, leftMs);
        return this.#command(`signal ${name}`, state, input, { kind: "signal" }, onSignal, reject);
      };
      const onSignal = (json: unknown) => {
        const opened = payloads.open(json); // a wrong codec is the worker's fault, so it parks
        try {
          resolve(parse(opened));
        } catch (error) {
          run.warn(`a signal '${name}' does not fit, and is dropped: ${messageOf(error)}`);
          const leftMs = timeoutMs === undefined ? undefined : begunMs + timeoutMs - run.nowMs;
          if (leftMs !== undefined && leftMs <= 0) reject(failureOf(TIMEOUT));
          else cancel = wait(leftMs);
        }
      };
      let cancel = wait(timeoutMs);
      return () => cancel();
    });
  }

  /** A statement for `commit`, with the values of `$1`, `$2` and so on. With `rows`, it must change or return so many. */
  sql(database: string, sql: string, parameters: readonly unknown[] = [], { rows }: { rows?: number } = {}): Statement {
    return { database, sql, parameters, rows };
  }

  /**
   * Runs statements in one or more databases: all or none, and once. Gives the rows of each statement, or rejects with
   * the `StepFailed` `Quorate.Commit.Rejected`. It is tried again after a conflict, and while a database is away.
   */
  commit(statements: readonly Statement[], { undo = [], pivot, retry }: CommitOptions = {}): Pending<Row[][]> {
    const sent = [...statements];
    const [state, input] = commands.commit(sent, undo, retry);
    const read = (text: string) => commands.rowsOf(sent, parsePayload(text));
    return this.#ask("commit", { ...state, Pivot: pivot || undefined }, stringifyPayload(input), { read });
  }

  /** Runs another workflow, or the state machine with this name. Rejects with `ExecutionFailed`. A cancel stops it. */
  child<Input, Result>(
    workflow: Workflow<Input, Result>,
    ...rest: Arguments<Input, ChildOptions<NoInfer<Input>, NoInfer<Result>>>
  ): Pending<Received<Result>>;
  child<Result = unknown>(workflow: string, input?: unknown, options?: ChildOptions): Pending<Result>;
  child(workflow: Workflow | string, input?: unknown, options?: unknown): Pending<unknown> {
    const { name, undo } = (options ?? {}) as ChildOptions;
    if (undo) this.#checkKnown(undo);
    const [machine, writer, reader] =
      typeof workflow === "string"
        ? [workflow, PLAIN, this.#shared.payloads]
        : [workflow.name, workflow.payloads, workflow.payloads];
    const start = {
      StateMachineArn: `${this.#home}stateMachine:${machine}`,
      Input: writer.write(input),
      Name: name ?? null,
    };
    const read = (text: string) => reader.read(JSON.parse(text).Output);
    const state = commands.child(this.#home, undo);
    return this.#ask(`child ${machine}`, state, stringifyPayload(start), { read, fail: failureOfChild });
  }

  /** Gives a task to the workers of an activity, which may be in any language. */
  activity<Result = unknown>(name: string, input: unknown, options: Omit<StepOptions, "parse"> = {}): Pending<Result> {
    return this.#ask(name, commands.activity(`${this.#home}activity:${name}`, options), stringifyPayload(input));
  }

  /** Any task that a definition can have, such as `quorate:txn` or `http:invoke`, with further `fields` of its state. */
  task<Result = unknown>(resource: string, parameters: unknown, fields: State = {}): Pending<Result> {
    const state = { ...commands.task(resource.startsWith("arn:") ? resource : commands.SERVICE + resource), ...fields };
    return this.#ask(resource.slice(-NAME_CHARS_MAX), state, stringifyPayload(parameters));
  }

  /**
   * Holds a lock of the cluster while `body` runs, and until the steps that it has begun have ended. No crash loses it.
   * `body` runs in a scope, whose context it gets. Only what it asks of that context keeps the lock.
   */
  lock<Result>(name: string, body: (fence: number, ctx: Context<WorkflowInput>) => Promise<Result>): Pending<Result> {
    return this.scope(async (ctx) => {
      let release = () => {};
      const granted = ctx.#scope.begin<{ Fence: number }>((resolve, reject) => {
        release = ctx.#command(
          `lock ${name}`,
          commands.LOCK,
          stringifyPayload(name),
          { kind: "lock" },
          resolve,
          reject,
        );
        return release;
      });
      try {
        return await body((await granted).Fence, ctx);
      } finally {
        release();
      }
    });
  }

  /** Calls `body` with a context of its own. A cancel of the result cancels all that `body` asks of that context. */
  scope<Result>(body: (ctx: Context<WorkflowInput>) => Promise<Result>): Pending<Result> {
    return this.#scope.begin((resolve, reject) => {
      const scope = new Scope(this.#scope);
      const call = async () => body(new Context(this.#shared, scope));
      call().then(resolve, reject);
      return () => scope.cancel();
    });
  }

  /** The outcome of the first that ends. Unlike `Promise.race`, it cancels the others, so no lost wait takes a signal. */
  race<const Rivals extends readonly Pending<unknown>[]>(rivals: Rivals): Pending<Awaited<Rivals[number]>> {
    return this.#scope.begin((resolve, reject) => {
      const cancelAll = () => {
        for (const rival of rivals) rival.cancel();
      };
      if (!rivals.every((rival) => rival.cancel)) throw new TypeError("an async function races in `ctx.scope`");
      Promise.race(rivals).finally(cancelAll).then(resolve, reject);
      return cancelAll;
    });
  }

  /** Lets handles and the console read this as the state of the workflow, also while no worker runs. Up to 64 KiB. */
  show(state: unknown): void {
    this.#shared.run.shown = this.#shared.payloads.write(state);
  }

  /** Sets labels by which people find the execution. `null` removes one. It need not be awaited. */
  label(labels: Record<string, string | number | boolean | null>): Pending<void> {
    return this.#ask("label", { Type: "Pass", Labels: labels }, "null", { kind: "label", read: () => undefined });
  }

  /** Begins the function anew, with the newest build and an empty journal. Nothing before it is undone any more. */
  restart(input: WorkflowInput): Promise<never> {
    return this.#scope.begin(() => {
      this.#shared.run.end({ nextInput: this.#shared.payloads.write(input) });
      return () => {};
    });
  }

  /** The time. It stands still until the function next waits. */
  now(): Date {
    return new Date(this.#shared.run.nowMs);
  }

  /** Like `Math.random`, with the same numbers in each replay. They are no secret. */
  random(): number {
    return Number(this.#draw().readBigUInt64BE() >> 11n) / 2 ** 53;
  }

  /** A new random UUID, which is the same in each replay. */
  uuid(): string {
    const bytes = this.#draw();
    bytes.writeUInt8((bytes.readUInt8(6) & 0x0f) | 0x40, 6); // version 4
    bytes.writeUInt8((bytes.readUInt8(8) & 0x3f) | 0x80, 8); // the variant of RFC 4122
    return bytes.toString("hex", 0, 16).replace(/(.{8})(.{4})(.{4})(.{4})/, "$1-$2-$3-$4-");
  }

  /** Whether this part of the function has run before. Use it only to keep a log quiet. */
  get isReplaying(): boolean {
    return this.#shared.run.isReplaying;
  }

  /** A worker finds a step by its name. One that it lacks would be tried for ever, and an undo only when it is too late. */
  #checkKnown({ kind, name }: Step | Undo): void {
    if (!kind || this.#shared.steps.get(name)?.kind !== kind) {
      throw new TypeError(`'${name}' is no step of this workflow's app: define it with \`app.step\``);
    }
  }

  #draw(): Buffer {
    return createHash("sha256")
      .update(`${this.#shared.run.id}/${this.#shared.drawCount++}`)
      .digest();
  }

  #ask<Value>(name: string, state: State | string, input: string, treatment: Treatment = {}): Pending<Value> {
    return this.#scope.begin((resolve, reject) => this.#command(name, state, input, treatment, resolve, reject));
  }

  /** Returns what cancels the command. `state` may be JSON already. */
  #command<Value>(
    name: string,
    state: State | string,
    input: string,
    { kind, read = parsePayload, fail = failureOf }: Treatment,
    resolve: (value: Value) => void,
    reject: (error: unknown) => void,
  ): () => void {
    const onOutcome = ({ output, error, cause }: Outcome) => {
      try {
        if (output === undefined) throw fail(error, cause);
        resolve(read(output) as Value);
      } catch (thrown) {
        reject(thrown);
      }
    };
    const shortName = name.slice(0, NAME_CHARS_MAX).toWellFormed();
    const json = typeof state === "string" ? state : JSON.stringify(state);
    const command = { name: shortName, state: json, input, kind, scope: this.#scope, onOutcome };
    this.#shared.run.ask(command);
    return () => this.#shared.run.cancel(command);
  }
}
