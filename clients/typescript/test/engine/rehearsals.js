// `quorate/testing` finds the mistakes that it promises to find. tests/workflows/test_code_typescript.py runs this file.

import assert from "node:assert/strict";
import { test } from "node:test";
import { App, Failure } from "quorate";
import { everyFault, Rehearsal, timesOut } from "quorate/testing";

const DAY_MS = 86_400_000;

/** What `everyFault` says of a saga with this mistake. */
function shop(mistake) {
  const app = new App();
  let stock;
  let seen;
  let chance = 0;
  const change =
    (by, isCareless) =>
    (input, { operationId }) => {
      if (isCareless || !seen.has(operationId)) stock[input.item] += by;
      seen.add(operationId);
    };
  const take = app.step("take", change(-1, mistake === "step"));
  const giveBack = app.step("giveBack", change(1, mistake === "undo"));
  const buy = app.workflow("buy", async (ctx) => {
    await ctx.step(take, { item: "tea", chance: mistake === "replay" && chance++ }, { undo: giveBack });
    await ctx.commit([ctx.sql("bank", "pay", [-1.5])], { undo: [ctx.sql("bank", "pay", [1.5])] });
    await ctx.step(take, { item: "cup" }, { undo: mistake === "missing" ? undefined : giveBack });
  });
  return everyFault(app, buy, undefined, {
    before() {
      stock = { tea: 0, cup: 0 };
      seen = new Set();
    },
    check({ status, commits }) {
      const paid = commits.flat().reduce((sum, { parameters }) => sum + parameters[0], 0);
      assert.deepEqual([stock.tea, stock.cup, paid], status === "SUCCEEDED" ? [-1, -1, -1.5] : [0, 0, 0]);
    },
  });
}

test("a saga that is right passes every fault, and each kind of mistake is found", async () => {
  assert.ok((await shop()) > 30);
  await assert.rejects(shop("step"), /with repeat at take \(#0\)/);
  await assert.rejects(shop("undo"), /and repeat at giveBack/);
  await assert.rejects(shop("missing"), /with stop at take \(#2\)/);
  await assert.rejects(shop("replay"), /with crash at take \(#0\): it is PARKED.*differs from the journal/);
});

test("time is skipped, and children, locks and stand-ins work", async () => {
  const app = new App();
  const nap = app.workflow("nap", async (ctx, days) => {
    const began = ctx.now();
    await ctx.lock("bed", () => ctx.sleep(days * DAY_MS));
    return Math.round((ctx.now() - began) / DAY_MS);
  });
  const year = app.workflow("year", async (ctx) => {
    const naps = await Promise.all([ctx.child(nap, 300), ctx.child(nap, 65)]);
    const rows = await ctx.commit([ctx.sql("one", "a"), ctx.sql("two", "b"), ctx.sql("one", "c")]);
    const calls = [ctx.child("definition", 1), ctx.activity("pack", 2), ctx.task("http:invoke", { n: 3 })];
    return [Math.max(...naps), rows.map(([row]) => row.sql).join(""), ...(await Promise.all(calls))];
  });
  const mocks = { definition: (n) => -n, pack: async (n) => -n, "http:invoke": ({ n }) => -n };
  const commit = (statements) => statements.map(({ sql }) => [{ sql }]);
  const rehearsal = await Rehearsal.start(app, year, undefined, { mocks, commit });
  assert.deepEqual(await rehearsal.result(), [365, "abc", -1, -2, -3]);
});

test("a query finds out whether a step has happened, and an undo of a child gets its result", async () => {
  const reversed = (data) => Buffer.from(data).reverse();
  const app = new App({ codec: { encode: reversed, decode: reversed } });
  const undone = [];
  const send = app.step("send", () => Promise.reject(new Error("no answer")), { retry: { attempts: 1 } });
  const ask = app.step("ask", (hasEffect) => (hasEffect ? "letter" : Promise.reject(new Failure("NotSent"))));
  const recall = app.undo("recall", (input, result) => undone.push([input, result]));
  const write = app.workflow("write", async () => "draft");
  const mail = app.workflow("mail", async (ctx, hasEffect) => {
    await ctx.child(write, hasEffect, { undo: recall });
    await ctx.step(send, hasEffect, { undo: recall, unknown: ask });
  });
  for (const hasEffect of [false, true]) {
    const rehearsal = await Rehearsal.start(app, mail, hasEffect);
    await assert.rejects(rehearsal.result(), { name: "ExecutionFailed", error: "Quorate.Unknown" });
  }
  assert.equal(undone.join(" "), "false,draft true,letter true,draft");
});

test("a workflow that cannot end says why", async () => {
  const app = new App();
  const broken = app.step("broken", () => null.typo);
  const ways = {
    "waits for a signal": (ctx) => ctx.signal("never"),
    "reading 'typo'": (ctx) => ctx.step(broken),
    "would wait for ever": () => new Promise(() => {}),
    "give the test a stand-in": (ctx) => ctx.activity("pack", 1),
  };
  const odd = app.workflow("odd", (ctx, words) => ways[words](ctx));
  for (const words of Object.keys(ways)) {
    await assert.rejects((await Rehearsal.start(app, odd, words)).result(), new RegExp(words));
  }
});

test("a result that cannot be written is tried again, and an undo that takes no result gets none", async () => {
  const app = new App();
  const results = [new Map(), "r".repeat(200_000)];
  let undone;
  const make = app.step("make", () => results.shift());
  const unmake = app.step("unmake", (input) => (undone = input.length));
  const flow = app.workflow("flow", async (ctx) => {
    await ctx.step(make, "i".repeat(200_000), { undo: unmake });
    throw new Failure("Enough");
  });
  await assert.rejects((await Rehearsal.start(app, flow)).result(), { error: "Enough" });
  assert.equal(undone, 200_000);
});

test("a mock replaces a step or a child of the app", async () => {
  const app = new App();
  const charge = app.step("charge", () => "real");
  const pay = app.workflow("pay", (ctx) => ctx.step(charge, 5));
  assert.equal(await (await Rehearsal.start(app, pay, undefined, { mocks: { charge: (n) => -n } })).result(), -5);
  const buy = app.workflow("buy", (ctx) => ctx.child(pay));
  assert.equal(await (await Rehearsal.start(app, buy, undefined, { mocks: { pay: () => 1 } })).result(), 1);
});

test("a step or a task times out in each attempt or in one, and loses a race against a timer", async () => {
  const app = new App();
  const slow = app.step("slow", () => "done", { timeoutMs: 30_000, retry: { attempts: 2 } });
  const flow = app.workflow("flow", async (ctx) => [
    await ctx.step(slow).catch(({ name }) => name),
    await ctx.task("http:invoke", {}).catch(({ name }) => name),
    await ctx.race([ctx.step(slow), ctx.sleep(5000)]),
  ]);
  const always = await Rehearsal.start(app, flow, undefined, { mocks: { slow: timesOut, "http:invoke": timesOut } });
  assert.deepEqual(await always.result(), ["TimedOut", "TimedOut", null]);
  const faults = [{ kind: "timeout", index: 0 }];
  const once = await Rehearsal.start(app, flow, undefined, { mocks: { "http:invoke": () => 1 }, faults });
  assert.deepEqual([await once.result(), once.attempts.length], [["done", 1, "done"], 4]);
});

test("an endless loop ends the rehearsal", { timeout: 30_000 }, async () => {
  const app = new App();
  const poll = app.workflow("poll", async (ctx) => {
    for (;;) await ctx.sleep(1000);
  });
  await assert.rejects((await Rehearsal.start(app, poll, undefined, { tasksMax: 50 })).result(), /after 50 tasks/);
});

test("a missing engine is named", async (t) => {
  const { QUORATE_BINARY } = process.env;
  t.after(() => Object.assign(process.env, { QUORATE_BINARY }));
  process.env.QUORATE_BINARY = `${QUORATE_BINARY}-missing`;
  await assert.rejects(shop(), /name it in QUORATE_BINARY/);
});
