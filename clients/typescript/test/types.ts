// What the compiler accepts and refuses in workflows. This file is only compiled.

import { App, Client, type Context, type LongNumber } from "quorate";
import { everyFault, Rehearsal } from "quorate/testing";

type Same<One, Other> = [One, Other] extends [Other, One] ? (0 extends 1 & One ? false : true) : false;
const is =
  <Expected>() =>
  <Actual>(_: Actual, ..._differs: Same<Actual, Expected> extends true ? [] : [never]) => {};

const app = new App();
const tick = app.step("tick", () => {});
const length = app.step("length", async (text: string) => text.length);
const stamp = app.step("stamp", (_: { tags?: string[] }) => ({ at: new Date(), id: 1n }));
const refund = app.undo("refund", (_: string, count: number, task) => task.stepId + count);
const wrongResult = app.undo("wrongResult", (_: string, text: string) => text);

// @ts-expect-error: a date arrives as a string
app.step("year", (date: Date) => date.getFullYear());
// @ts-expect-error: a small bigint arrives as a number
app.step("next", (id: bigint) => id + 1n);
app.step("year", (date: Date) => date.getFullYear(), { parse: (json) => new Date(String(json)) });
app.step("sum", (amounts: (number | bigint | LongNumber)[]) => amounts.length);

const helper = (ctx: Context) => ctx.step(tick);
const idle = app.workflow("idle", async (ctx) => helper(ctx));

const flow = app.workflow("flow", async (ctx, text: string) => {
  is<number>()(await ctx.step(length, text, { undo: refund, unknown: length }));
  is<{ at: string; id: number | bigint }>()(await ctx.step(stamp, {}));
  is<number | boolean>()(await ctx.race([ctx.step(length, text), ctx.signal<boolean>("go")]));
  is<(string | null)[]>()(await ctx.step(app.step("gaps", () => ["text", undefined])));
  is<string>()(await ctx.signal("word", { parse: String }));
  is<number>()(await ctx.lock("lock", async (fence) => fence));
  await ctx.child(idle);
  await helper(ctx);
  // @ts-expect-error: the input has another type
  await ctx.step(length, 1);
  // @ts-expect-error: the input is missing
  await ctx.step(length);
  // @ts-expect-error: the undo takes another input
  await ctx.step(length, text, { undo: stamp });
  // @ts-expect-error: the undo takes another result
  await ctx.step(length, text, { undo: wrongResult });
  // @ts-expect-error: a workflow is no step
  await ctx.step(idle);
  // @ts-expect-error: the next run takes a string
  if (!text) return ctx.restart(1);
  return text ? [text] : ctx.restart("again");
});

const client = new Client();
is<string[]>()(await (await client.start(flow, "text")).result());
is<string[]>()(await client.execution(flow, "name").result());
is<number>()(await (await client.start<number>("other", {})).result());
is<string[]>()(await (await Rehearsal.start(app, flow, "text")).result());
await client.start(idle);
await everyFault(app, idle, undefined, { check: () => {}, mocks: { pack: (count: number) => count } });
// @ts-expect-error: the input has another type
await client.start(flow, 1);
