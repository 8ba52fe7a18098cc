// What the authors of workflows get wrong, and how they learn of it.

import assert from "node:assert/strict";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { test } from "node:test";
import { pathToFileURL } from "node:url";
import { App, Client, Failure } from "../dist/index.js";
import { appOf, Journal } from "./journal.js";
import { startNode, until } from "./nodes.js";

test("a step that is called directly, a plain function as an undo, and a step of another app park", async () => {
  const foreign = new App().step("foreign", () => {});
  const flows = [
    [async (_, { a }) => a.call(1), /calls 'a' with `ctx.step/],
    [(ctx, { a }) => ctx.step(a, 1, { undo: () => {} }), /'undo' is no step/],
    [(ctx, { a }) => ctx.step(a, 1, { undo: foreign }), /'foreign' is no step/],
  ];
  for (const [flow, words] of flows) assert.match((await new Journal(appOf(flow)).decide()).parked, words);
});

test("a lock inside itself parks, and two parts may take turns at it", async () => {
  const nested = new Journal(appOf((ctx) => ctx.lock("door", () => ctx.lock("door", async () => {}))));
  await nested.decide();
  assert.match((await nested.decide([0, { Fence: 1 }])).parked, /holds the lock "door" and asks for it again/);
  const turns = new Journal(appOf((ctx, { a }) => Promise.all([0, 1].map(() => ctx.lock("door", () => ctx.step(a))))));
  await turns.decide();
  await turns.decide([0, { Fence: 1 }]);
  assert.deepEqual((await turns.decide([2, null])).cancels, [0]);
});

test("a lock is held until the steps that were begun under it have ended, but not for a wait", async () => {
  const app = appOf(async (ctx, { a, b }) => {
    const twice = async (ctx) => ctx.step(b, await ctx.step(b));
    const body = (_, ctx) => Promise.all([ctx.step(a), ctx.scope(twice), ctx.signal("never")]);
    await ctx.lock("door", body).catch(() => {});
    await ctx.step(a, "outside");
  });
  const journal = new Journal(app);
  await journal.decide();
  await journal.decide([0, { Fence: 1 }]);
  const failed = await journal.decide({ command: 1, error: "No" });
  assert.deepEqual([failed.asked, failed.cancels], [['a("outside")'], []]);
  assert.deepEqual((await journal.decide([2, 1])).cancels, []);
  journal.replaceWorker(app);
  assert.deepEqual((await journal.decide([5, 2])).cancels, [0]);
});

test("a last label is sent before the end, also after a replay, and other unawaited commands are logged", async () => {
  const app = appOf(async (ctx, { a }) => {
    ctx.step(a);
    ctx.label({ done: true });
    return 1;
  });
  const journal = new Journal(app);
  assert.deepEqual((await journal.decide()).asked, ["label(null)"]);
  assert.match(journal.warnings.join(), /flow:one: it ends without awaiting a,/);
  journal.replaceWorker(app);
  assert.deepEqual((await journal.decide([0, null])).end, { output: "1" });
});

test("a label before a failure does not give a lock back ahead of the undos", async () => {
  const fail = async (_, ctx) => {
    ctx.label({ failed: true });
    throw new Failure("No");
  };
  const journal = new Journal(appOf((ctx) => ctx.lock("door", fail)));
  await journal.decide();
  const { asked, cancels } = await journal.decide([0, { Fence: 1 }]);
  assert.deepEqual([asked, cancels], [["label(null)"], []]);
  assert.equal((await journal.decide([1, null])).end.failure.error, "No");
});

test("a signal that does not fit is logged once and dropped, and the wait keeps its deadline", async () => {
  const app = appOf((ctx) => ctx.signal("count", { parse: BigInt, timeoutMs: 60_000 }));
  const journal = new Journal(app);
  await journal.decide();
  journal.time += 20_500;
  const { commands } = await journal.decide([0, "seven"]);
  assert.equal(JSON.parse(commands[0].state).TimeoutSeconds, 40);
  journal.replaceWorker(app);
  assert.deepEqual((await journal.decide([1, 7])).end, { output: "7" });
  assert.equal(journal.warnings.length, 1);
  const late = new Journal(app);
  await late.decide();
  late.time += 65_000;
  assert.equal((await late.decide([0, "seven"])).end.failure.error, "States.Timeout");
});

test("a bug in a part that nothing awaits is logged", async () => {
  const journal = new Journal(
    appOf((ctx) => {
      ctx.signal("item").then((item) => item.typo.name);
      return ctx.signal("done");
    }),
  );
  await journal.decide();
  await journal.decide([0, {}]);
  assert.match(journal.warnings.join(), /nothing awaits has thrown TypeError/);
});

test("a real timer that cancels a command is logged, and does not end the process", async () => {
  const journal = new Journal(
    appOf((ctx, { a }) => {
      setTimeout(ctx.step(a).cancel, 1);
      return ctx.signal("done");
    }),
  );
  await journal.decide();
  await until(() => journal.warnings.length);
  assert.match((await journal.decide([1, null])).parked, /may await only its context/);
});

test("long inputs that are valid one by one do not park together", async () => {
  const inputs = [60_000, 130_000].map((length) => '"'.repeat(length));
  const journal = new Journal(appOf((ctx, { a }) => Promise.all(inputs.map((input) => ctx.step(a, input)))));
  assert.deepEqual([(await journal.decide()).more, (await journal.decide()).more], [true, false]);
});

test("a change in an imported module makes a new build", async (t) => {
  const folder = mkdtempSync(join(tmpdir(), "build-"));
  t.after(() => rmSync(folder, { recursive: true }));
  const write = (name, text) => writeFileSync(join(folder, name), text);
  write("flows.mjs", 'import "./prices.mjs"; export const define = (app) => app.step("a", () => {});');
  write("prices.mjs", 'export * from "./taxes.mjs";');
  write("taxes.mjs", "export const rate = 1;");
  const app = new App();
  (await import(pathToFileURL(join(folder, "flows.mjs")))).define(app);
  const before = app.build;
  write("taxes.mjs", "export const rate = 2;");
  assert.notEqual(app.build, before);
});

test("a wait for a parked execution tells the reason once, and goes on", async (t) => {
  const parked = { status: "RUNNING", compensation: { status: "PARKED", reason: "a bug" } };
  const answers = [parked, parked, { status: "SUCCEEDED", output: "1" }];
  const node = await startNode(t, () => [200, answers.shift()]);
  const reasons = [];
  const handle = new Client(node.address).execution("flow", "one");
  assert.deepEqual([await handle.result({ onParked: (reason) => reasons.push(reason) }), reasons], [1, ["a bug"]]);
});

test("a worker says what it serves", async (t) => {
  const node = await startNode(t, ({ path }) => (path.endsWith("/builds") ? [200, { adopts: [] }] : [403, {}]));
  const log = [];
  const serving = new Client(node.address).serve(
    appOf(() => {}, { build: "one" }),
    { warn: (line) => log.push(line) },
  );
  await assert.rejects(serving);
  assert.match(log.join(), /serves the build one of flow/);
});
