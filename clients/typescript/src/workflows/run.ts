// One run of a workflow's function. It is given outcomes, and says what it has done with them: a *decision*.
//
// The function gets one outcome at a time, and runs until it waits after each. A replay gives it the outcomes of the
// journal in the same way, and compares its commands with those of the journal.
//
// The end cancels all commands. Only labels are wanted nevertheless, so a decision of their own comes before the end.

import { randomUUID } from "node:crypto";
import { describeError } from "../errors.js";
import { Differs, describeCommand, describeEnding, hasAll } from "./difference.js";
import { Cancelled, failureIn, StepFailed } from "./failures.js";
import type { Payloads } from "./payloads.js";
import type { Asked, Decision, Ending, Entry, Outcome } from "./protocol.js";
import type { Scope } from "./scope.js";
import { isSettling, settle } from "./settle.js";

/** How many commands the engine lets be open. Further ones wait here. */
const OPEN_MAX = 1000;
/** Commands share a decision up to so many characters. A longer one goes alone. */
const COMMAND_CHARS_MAX = 128 << 10;

/** What the function has asked for. */
export interface Command extends Asked {
  readonly state: string;
  /** A worker of the build does a `step`. A `lock` stays open after its outcome. The input of a `timer` may change. */
  readonly kind?: "step" | "lock" | "timer" | "signal" | "label";
  /** Where it was asked for. A lock has the scope of its body. */
  readonly scope: Scope;
  /** It must not throw. */
  readonly onOutcome: (outcome: Outcome) => void;
  /** Once it is sent. */
  number?: number;
  /** It is a lock that was granted. */
  isHeld?: boolean;
}

export type End = { output: string } | { nextInput: string } | { thrown: unknown };

/** The function in memory, as it is after `length` decisions. */
export class Run {
  readonly id: string;
  /** The id of the last decision, or else of the run. */
  last: string;
  length = 0;
  /** The time of the present decision, in milliseconds since 1970. */
  nowMs = 0;
  isReplaying = false;
  /** What the function has shown since the last decision, as JSON. */
  shown: string | undefined;
  readonly #payloads: Payloads;
  readonly #warn: (message: string) => void;
  /** Until it is called. */
  #main: ((run: Run) => Promise<string>) | undefined;
  #end: End | undefined;
  readonly #unsent = new Set<Command>();
  readonly #open = new Map<number, Command>();
  /** The locks that are held although their bodies have ended. */
  readonly #leftLocks = new Set<Command>();
  #cancels: number[] = [];
  #sentCount = 0;

  /** `main` returns the output as JSON. It is called with the first decision. */
  constructor(id: string, payloads: Payloads, warn: (message: string) => void, main: (run: Run) => Promise<string>) {
    this.id = id;
    this.last = id;
    this.#payloads = payloads;
    this.#warn = warn;
    this.#main = main;
  }

  ask(command: Command): void {
    if (this.#isInTurn()) this.#unsent.add(command);
  }

  /** The function wants no outcome of the command, or gives its lock back. */
  cancel(command: Command): void {
    if (!this.#isInTurn()) return;
    if (command.isHeld) this.#leftLocks.add(command);
    else this.#withdraw(command);
  }

  /** Only the first end counts. */
  end(end: End): void {
    if (this.#isInTurn()) this.#end ??= end;
  }

  /** Tells the worker's log, but not again in a replay. */
  warn(message: string): void {
    if (!this.isReplaying) this.#warn(message);
  }

  /** The function may await it later, so it does not park. But a bug in a loop that runs aside must not stay hidden. */
  onUnhandled(error: unknown): void {
    if (error instanceof Cancelled || failureIn(error)) return;
    this.warn(`a part that nothing awaits has thrown ${describeError(error)}`);
  }

  /** Whether no other step is open, whose worker could decide at the same time. */
  waitsOnlyForStep(number: number): boolean {
    for (const command of this.#open.values()) {
      if (command.kind === "step" && command.number !== number) return false;
    }
    return this.#open.has(number);
  }

  /** Rejects with what the function has thrown, unless that is a `Failure`. A restart goes to `newestBuild`. */
  async decide(timeMs: number, outcomes: Outcome[], build: string, newestBuild: string): Promise<Decision> {
    this.isReplaying = false;
    const time = Math.max(timeMs, this.nowMs);
    const taken = await this.#advance(time, outcomes);
    const decision: Decision = { id: randomUUID(), after: this.last, build, time, outcomes: taken, state: this.shown };
    if (this.#end) {
      const end = endingOf(this.#end, newestBuild);
      if (!("failure" in end)) this.#warnOfUnawaited();
      if (!this.#keepOnlyLabels()) return { ...decision, end };
    }
    decision.cancels = this.#cancels;
    decision.commands = [];
    let chars = 0;
    for (const command of this.#unsent) {
      const { name, state, input } = command;
      chars += state.length + input.length;
      if (this.#open.size >= OPEN_MAX || (decision.commands.length && chars > COMMAND_CHARS_MAX)) break;
      decision.commands.push({ name, state, input });
      this.#send(command);
    }
    this.#checkLocks();
    decision.more = this.#unsent.size > 0;
    this.#count(decision.id);
    return decision;
  }

  /** Takes the next decision of the journal. Rejects with `Differs`, or with what the function has thrown. */
  async replay(entry: Entry): Promise<void> {
    this.isReplaying = true;
    const taken = await this.#advance(entry.time, entry.outcomes);
    if (this.#end && !(entry.commands[0]?.name === "label" && this.#keepOnlyLabels())) {
      const journal = entry.commands.length ? describeCommand(entry.commands[0]) : "goes on";
      throw new Differs(this.#sentCount, journal, describeEnding(endingOf(this.#end, "")));
    }
    const unsent = this.#unsent.values();
    for (const asked of entry.commands) {
      const command = unsent.next().value;
      if (!command || !this.#agrees(asked, command)) {
        throw new Differs(this.#sentCount, describeCommand(asked), describeCommand(command));
      }
      this.#send(command);
    }
    if (this.#unsent.size && !entry.more) {
      throw new Differs(this.#sentCount, describeCommand(undefined), describeCommand(unsent.next().value));
    }
    const [before, now] = [entry.cancels, this.#cancels].map((numbers) => numbers.toSorted((a, b) => a - b).join(", "));
    if (before !== now || taken.length < entry.outcomes.length) {
      throw new Differs(this.#sentCount, `cancels the commands [${before}]`, `cancels [${now}]`);
    }
    this.#count(entry.id);
  }

  /** Returns the commands whose outcomes the function has taken. */
  async #advance(timeMs: number, outcomes: Outcome[]): Promise<number[]> {
    this.nowMs = timeMs;
    const main = this.#main;
    this.#main = undefined;
    if (main) await settle(this, () => void this.#call(main));
    const taken: number[] = [];
    for (const outcome of outcomes) {
      const command = this.#open.get(outcome.command);
      if (!command || this.#end) continue; // an earlier outcome has made the function cancel it
      if (command.kind !== "lock" || outcome.output === undefined) this.#open.delete(outcome.command);
      else command.isHeld = true;
      taken.push(outcome.command);
      await settle(this, () => command.onOutcome(outcome));
    }
    this.#releaseLocks();
    return taken;
  }

  /** `Promise.all` rejects while its other steps run on, and these still need their lock. A mere wait does not keep it. */
  #releaseLocks(): void {
    for (const lock of this.#leftLocks) {
      if (this.#unfinishedWork().some(({ scope }) => scope.isWithin(lock.scope))) continue;
      this.#leftLocks.delete(lock);
      this.#withdraw(lock);
    }
  }

  /** The commands with an effect that have no outcome yet. */
  #unfinishedWork(): Command[] {
    return [...this.#open.values(), ...this.#unsent].filter(({ kind }) => !kind || kind === "step");
  }

  #withdraw(command: Command): void {
    if (command.number === undefined) this.#unsent.delete(command);
    else if (this.#open.delete(command.number)) this.#cancels.push(command.number);
  }

  async #call(main: (run: Run) => Promise<string>): Promise<void> {
    try {
      this.end({ output: await main(this) });
    } catch (thrown) {
      this.end({ thrown });
    }
  }

  /** A function that something else has woken could not be replayed. So its next decision parks the execution. */
  #isInTurn(): boolean {
    if (isSettling(this)) return true;
    const rule = "a workflow may await only its context: timers, files and sockets belong in steps";
    if (!this.#end) this.#warn(rule); // the next decision may be days away
    this.#end ??= { thrown: new Error(rule) };
    return false;
  }

  /** Returns whether a label is left to send. Locks are kept, since undos may follow. */
  #keepOnlyLabels(): boolean {
    for (const command of this.#unsent) if (command.kind !== "label") this.#unsent.delete(command);
    this.#cancels = [];
    return this.#unsent.size > 0 && this.#open.size < OPEN_MAX;
  }

  #warnOfUnawaited(): void {
    const names = [...new Set(this.#unfinishedWork().map(({ name }) => name))].join(", ");
    if (names) this.warn(`it ends without awaiting ${names}, which is cancelled or never begins`);
  }

  /** Throws if the function waits for nothing but locks that it holds itself. */
  #checkLocks(): void {
    for (const { kind } of this.#open.values()) if (kind !== "lock") return;
    const locks = [...this.#open.values()];
    const held = new Set(locks.filter(({ isHeld }) => isHeld).map(({ input }) => input));
    const wanted = locks.filter(({ isHeld }) => !isHeld).map(({ input }) => input);
    if (wanted.length && !this.#unsent.size && wanted.every((name) => held.has(name))) {
      throw new Error(`the workflow holds the lock ${wanted[0]} and asks for it again, so it would wait for ever`);
    }
  }

  #send(command: Command): void {
    command.number = this.#sentCount++;
    this.#unsent.delete(command);
    this.#open.set(command.number, command);
  }

  #count(decisionId: string): void {
    this.last = decisionId;
    this.length++;
    this.#cancels = [];
    this.shown = undefined;
  }

  #agrees(asked: Asked, command: Command): boolean {
    if (asked.name !== command.name) return false;
    return command.kind === "timer" || hasAll(asked.input, command.input, this.#payloads);
  }
}

/** Throws a bug. */
function endingOf(end: End, newestBuild: string): Ending {
  if ("output" in end) return end;
  if ("nextInput" in end) return { restart: { input: end.nextInput, build: newestBuild } };
  const failure = failureIn(end.thrown);
  if (!failure) throw end.thrown;
  const [error, cause] = [String(failure.error).toWellFormed(), String(failure.cause).toWellFormed()];
  return { failure: { error, cause, uncaught: failure instanceof StepFailed } };
}
