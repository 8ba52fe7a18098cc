// The worker of tests/workflows/test_code_typescript.py. `QUORATE_BUILD` chooses the code of `changing`.

import { App, Client, ExecutionFailed, Failure, TimedOut } from "quorate";

const BUILD = process.env.QUORATE_BUILD;
const client = new Client();
const reversed = (data) => Buffer.from(data).reverse();
const app = new App();
const secretApp = new App({ codec: { encode: reversed, decode: reversed } });

const note = app.step("note", async (key, task) => {
  await client.put(key, task.operationId);
  return process.pid;
});
const erase = app.undo("erase", (key, pid, task) => client.put(`${key}/undone`, `${pid} ${task.stepId}`));
const addOne = app.step("addOne", (number) => number + 1);
const refuse = app.step("refuse", () => Promise.reject(new Failure("Closed", "not yet")));
const [first, other] = ["first", "other"].map((name) => app.step(name, () => BUILD));

const twoSteps = app.workflow("twoSteps", async (ctx) => {
  const before = await ctx.step(note, `${ctx.name}/first`);
  const drawn = [ctx.uuid(), ctx.random(), ctx.now()];
  ctx.show(drawn);
  await ctx.signal("go");
  return [before, await ctx.step(note, `${ctx.name}/second`), drawn];
});

app.workflow("count", async (ctx, steps) => {
  let number = 0;
  while (number < steps) number = await ctx.step(addOne, number);
  return number;
});

app.workflow("spread", async (ctx, width) => {
  const numbers = await Promise.all(Array.from({ length: width }, (_, number) => ctx.step(addOne, number)));
  return numbers.reduce((sum, number) => sum + number);
});

const saga = app.workflow("saga", async (ctx) => {
  await ctx.step(note, `${ctx.name}/step`, { undo: erase });
  await ctx.step(refuse);
});

app.workflow("mixed", async (ctx) => {
  const results = [await ctx.race([ctx.signal("never"), ctx.sleep(200)])];
  await ctx.race([ctx.child(twoSteps, undefined, { name: `${ctx.name}-child` }), ctx.sleep(500)]);
  await ctx.label({ lost: "child" });
  results.push(await ctx.signal("never", { timeoutMs: 1000 }).catch((error) => error instanceof TimedOut));
  results.push(await ctx.child(saga).catch((error) => error instanceof ExecutionFailed && error.error));
  const put = { Then: [{ Put: { Key: ctx.name, Value: "put" } }] };
  results.push(await ctx.lock("door", async (fence) => fence > 0 && (await ctx.task("quorate:txn", put)).Succeeded));
  return results;
});

app.workflow("hasty", async (ctx) => {
  const [unsent, sent] = ["unsent", "sent"].map((it) => ctx.child(twoSteps, undefined, { name: `${ctx.name}-${it}` }));
  unsent.cancel();
  await ctx.label({ began: true });
  sent.cancel();
  const number = await ctx.signal("number", { parse: BigInt });
  ctx.label({ ended: true });
  return number;
});

app.workflow("rounds", async (ctx, seen) => {
  const number = await ctx.signal("next");
  return number ? ctx.restart([...seen, await ctx.step(addOne, number)]) : seen;
});

app.workflow("changing", async (ctx) => {
  const input = BUILD === "fits" ? { n: 1, added: true } : { n: 1 };
  const began = await ctx.step(BUILD === "differs" ? other : first, input);
  ctx.show(began);
  await ctx.signal("go");
  if (BUILD === "buggy") input.missing.member = 1;
  return [began, await ctx.step(first, input)];
});

const echo = secretApp.step("echo", (input) => input);
secretApp.workflow("secret", async (ctx, input) => ctx.child("in_python", await ctx.step(echo, input)));

const narrowApp = new App();
let begunCount = 0;
const blocks = narrowApp.step("blocks", () => new Promise(() => begunCount++));
narrowApp.workflow("crowded", async (ctx) => {
  await ctx.race([ctx.step(blocks), ctx.step(blocks), ctx.sleep(1000)]);
  return begunCount;
});

await Promise.all([client.serve(app), client.serve(secretApp), client.serve(narrowApp, { concurrency: 1 })]);
