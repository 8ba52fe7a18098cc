// Rehearses a workflow with each fault at each of its steps, to show that its undos are right.

import { AssertionError } from "node:assert";
import { messageOf } from "../../errors.js";
import type { App } from "../app.js";
import type { Workflow } from "../definitions.js";
import { type Fault, Rehearsal, type RehearsalOptions } from "./rehearsal.js";

export interface EveryFaultOptions<Result = unknown> extends Omit<RehearsalOptions, "faults"> {
  /** Puts the world of the steps in order before each run. */
  before?: () => unknown;
  /** Asserts after the end of each run that the world is right. */
  check: (rehearsal: Rehearsal<Result>) => unknown;
  /** The payloads of the signals that each run gets at its start, by their names. */
  signals?: Record<string, unknown>;
}

/**
 * Runs a workflow once without faults, and then once for each kind of `Fault` at each step and commit. Each undo is also
 * crashed and repeated. Crashes and repetitions must not change how a run ends. Returns the number of runs.
 */
export async function everyFault<Input, Result>(
  app: App,
  workflow: Workflow<Input, Result>,
  input: NoInfer<Input>,
  { before, check, signals = {}, ...standIns }: EveryFaultOptions<NoInfer<Result>>,
): Promise<number> {
  let runCount = 0;

  async function rehearse(faults: Fault[], like?: Rehearsal<Result>): Promise<Rehearsal<Result>> {
    await before?.();
    const rehearsal = await Rehearsal.start(app, workflow as Workflow<unknown, Result>, input, { ...standIns, faults });
    try {
      for (const [name, payload] of Object.entries(signals)) await rehearsal.signal(name, payload);
      await rehearsal.finish();
      if (like && rehearsal.status !== like.status) {
        throw new AssertionError({
          message: `it is ${rehearsal.status}, and not ${like.status}. ${rehearsal.parked ?? ""}`,
        });
      }
      await check(rehearsal);
    } catch (cause) {
      const named = faults.map(({ kind, index }) => `${kind} at ${rehearsal.attempts[index]?.name} (#${index})`);
      throw new Error(`with ${named.join(" and ") || "no fault"}: ${messageOf(cause)}`, { cause });
    } finally {
      rehearsal.close();
    }
    runCount++;
    return rehearsal;
  }

  async function disturb(first: Rehearsal<Result>, index: number): Promise<void> {
    await rehearse([...first.faults, { kind: "crash", index }], first);
    await rehearse([...first.faults, { kind: "repeat", index }], first);
  }

  const plain = await rehearse([]);
  for (const index of plain.attempts.keys()) await disturb(plain, index);
  for (const [index, { isUndo }] of plain.attempts.entries()) {
    if (isUndo) continue;
    for (const kind of ["fail", "stop"] as const) {
      const failed = await rehearse([{ kind, index }]);
      for (const [later, attempt] of failed.attempts.entries()) if (attempt.isUndo) await disturb(failed, later);
    }
  }
  return runCount;
}
