// Decisions and replays of workflows, and the requests of their workers and handles, without a cluster.

import assert from "node:assert/strict";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { App, Cancelled, Client, Failure, PermissionDenied, Refused } from "../dist/index.js";
import { appOf, Journal } from "./journal.js";
import { DIE, startNode, until } from "./nodes.js";

test("a replay has the outcomes in their order, and the same time and chance", async () => {
  const app = appOf(async (ctx, { a }) => {
    const seen = [ctx.uuid(), ctx.random(), ctx.now()];
    await Promise.all([0, 1, 2].map(async (at) => seen.push(await ctx.step(a, at), ctx.now())));
    ctx.show(seen);
    await ctx.signal("go");
    return seen;
  });
  const journal = new Journal(app);
  assert.deepEqual((await journal.decide()).asked, ["a(0)", "a(1)", "a(2)"]);
  await journal.decide([2, "two"], [0, "zero"]);
  journal.time += 5000;
  const { state } = await journal.decide([1, "one"]);
  assert.match(state, /^\["[\da-f-]{14}4[\da-f-]{21}",0\.\d+,.*"two".*"zero".*"one"/);
  assert.equal(journal.readCount, 0);
  journal.time += 5000;
  journal.replaceWorker(app);
  assert.deepEqual((await journal.decide([3, null])).end, { output: state });
});

test("a result and the next decision share a report, and a decision that does not count is forgotten", async () => {
  const journal = new Journal(appOf(async (ctx, { a, b }) => ctx.step(b, await ctx.step(a, 1))));
  await journal.decide();
  const report = await journal.perform({ kind: "step", step: "a", command: 0 }, "1");
  assert.deepEqual([report.output, JSON.parse(report.decision).commands[0].name], ["1", "b"]);
  report.onReceipt("accepted");
  assert.deepEqual((await journal.decide([0, 1])).asked, ["b(1)"]);
  assert.equal(journal.readCount, 1);
});

test("a task waits for the receipt of the decision before it", async () => {
  const journal = new Journal(appOf(async (ctx, { a }) => ctx.step(a, await ctx.step(a, await ctx.step(a, 1)))));
  await journal.decide();
  const first = await journal.perform({ kind: "step", step: "a", command: 0 }, "1");
  const second = journal.perform({ kind: "step", step: "a", command: 1 }, "1");
  assert.equal(await Promise.race([second, sleep(20, "waits")]), "waits");
  first.onReceipt("decided");
  assert.equal(JSON.parse((await second).decision).after, JSON.parse(first.decision).id);
});

test("code that differs from the journal parks with both sides, and code that adds a member goes on", async () => {
  const journal = new Journal(appOf((ctx, { a }) => ctx.step(a, { n: 1 })));
  await journal.decide();
  const builds = [
    [(ctx, { b }) => ctx.step(b, { n: 1 }), 'the journal asks for a({"n":1}), and the code asks for b({"n":1})'],
    [(ctx, { a }) => ctx.step(a, { n: 2 }), 'the code asks for a({"n":2})'],
    [(ctx, { a, b }) => ctx.race([ctx.step(a, { n: 1 }), ctx.step(b)]), "At command 1, the journal asks for nothing"],
    [async () => {}, "the code returns"],
    [async () => null.member, "TypeError: Cannot read properties of null"],
  ];
  for (const [flow, words] of builds) {
    journal.replaceWorker(appOf(flow));
    const { parked } = await journal.decide([0, 7]);
    assert.ok(parked.includes(words), parked);
  }
  journal.replaceWorker(appOf((ctx, { a }) => ctx.step(a, { added: true, n: 1 })));
  assert.deepEqual((await journal.decide([0, 7])).end, { output: "7" });
});

test("a race cancels its losers, also a whole scope, whose lock is given back", async () => {
  let caught;
  const app = appOf(async (ctx, { a, b }) => {
    const work = ctx.lock("door", async (_, ctx) => {
      await ctx.step(a).catch((error) => (caught = error));
      await ctx.step(b);
    });
    return ctx.step(b, await ctx.race([work, ctx.signal("enough"), ctx.sleep(1000)]));
  });
  const journal = new Journal(app);
  await journal.decide();
  assert.deepEqual((await journal.decide([0, { Fence: 1 }])).asked, ["a(null)"]);
  const { outcomes, cancels, asked } = await journal.decide([1, "won"], [3, "late"]);
  assert.deepEqual([outcomes, cancels.sort(), asked], [[1], [0, 2, 3], ['b("won")']]);
  assert.ok(caught instanceof Cancelled);
  journal.replaceWorker(app);
  assert.deepEqual((await journal.decide([4, 1])).end, { output: "1" });
});

test("a loop that catches its cancellation does not spin", async () => {
  const endless = async (ctx) => {
    for (;;) await ctx.sleep(1).catch(() => {});
  };
  const journal = new Journal(appOf((ctx) => ctx.race([ctx.scope(endless), ctx.signal("enough")])));
  await journal.decide();
  assert.deepEqual((await journal.decide([1, 5])).end, { output: "5" });
});

test("a rejection that is awaited much later does not reach the process", async () => {
  const listeners = process.listeners("unhandledRejection");
  const journal = new Journal(
    appOf(async (ctx, { a }) => {
      const early = (async () => await ctx.step(a))();
      await ctx.signal("go");
      await early;
    }),
  );
  await journal.decide();
  await journal.decide({ command: 0, error: "Closed", cause: "for good" });
  const { end } = await journal.decide([1, null]);
  assert.deepEqual(end.failure, { error: "Closed", cause: "for good", uncaught: true });
  assert.deepEqual(process.listeners("unhandledRejection"), listeners);
});

test("functions that are woken together each keep their own commands and rejections", async () => {
  const app = appOf(async (ctx, { a }, input) => {
    if (input === 1) Promise.reject(new Error("aside"));
    for (let count = input; count < 3; count++) await null;
    await ctx.step(a, input);
  });
  const journals = ["0", "1", "2"].map((input) => new Journal(app, input));
  const decisions = await Promise.all(journals.map((journal) => journal.decide()));
  assert.equal(decisions.map(({ asked }) => asked).join(), "a(0),a(1),a(2)");
  assert.equal(journals.map(({ warnings }) => warnings.length).join(), "0,1,0");
});

test("each call of a step has the state of its own options", async () => {
  const calls = (ctx, { a, b }) =>
    [{}, { undo: b }, { undo: b, unknown: "park" }, {}, { pivot: true }].map((options) => ctx.step(a, 1, options));
  const { commands } = await new Journal(appOf((...given) => Promise.all(calls(...given)))).decide();
  const states = commands.map(({ state }) => JSON.parse(state));
  const options = states.map(({ Compensate, Pivot }) => Compensate?.Unknown ?? Pivot);
  assert.deepEqual(options, [undefined, "RETRY", "PARK", undefined, true]);
});

test("a workflow that awaits a real timer parks", async () => {
  let hasWoken = false;
  const astray = async (ctx) => {
    await sleep(1);
    hasWoken = true;
    await ctx.sleep(1);
  };
  const journal = new Journal(appOf((ctx) => Promise.all([ctx.signal("go"), astray(ctx)])));
  await journal.decide();
  await until(() => hasWoken);
  assert.match((await journal.decide([0, null])).parked, /may await only its context/);
});

test("commands beyond the limit wait in the worker, also in a replay", async () => {
  const app = appOf((ctx) => Promise.all(Array.from({ length: 1002 }, () => ctx.sleep(1))));
  const journal = new Journal(app);
  const first = await journal.decide();
  journal.replaceWorker(app);
  const second = await journal.decide([5, null]);
  assert.deepEqual([first.asked.length, first.more, second.asked.length, second.more], [1000, true, 1, true]);
});

test("no catch keeps a function from starting anew, and a failure of its own is not uncaught", async () => {
  const restarts = new Journal(appOf((ctx) => ctx.restart(2).catch(() => "caught")));
  assert.deepEqual((await restarts.decide()).end, { restart: { input: "2", build: "build" } });
  const fails = new Journal(appOf(() => Promise.any([Promise.reject(new Failure("No"))])));
  assert.deepEqual((await fails.decide()).end, { failure: { error: "No", cause: "", uncaught: false } });
});

test("a codec hides data, keeps their digits, and may give other bytes in a replay", async () => {
  let salt = 0;
  const codec = { encode: (data) => Buffer.concat([Buffer.of(salt++), data]), decode: (data) => data.subarray(1) };
  const app = appOf((ctx, { a }, input) => ctx.step(a, input), { codec });
  const text = "[9007199254740993,0.10000000000000000001]";
  const journal = new Journal(app, text);
  const [{ input }] = (await journal.decide()).commands;
  assert.deepEqual(JSON.parse(input), { "quorate/encoded": Buffer.from(`\0${text}`).toString("base64") });
  journal.replaceWorker(app);
  const { output } = await journal.perform({ kind: "step", step: "a", command: 0 }, input);
  const { end } = await journal.decide({ command: 0, output });
  assert.equal(Buffer.from(JSON.parse(end.output)["quorate/encoded"], "base64").subarray(1).toString(), text);
});

test("an input that `parse` refuses fails the execution", async () => {
  const app = new App();
  app.workflow("flow", async (_, id) => `${id + 1n}`, { parse: BigInt });
  assert.deepEqual((await new Journal(app, "1").decide()).end, { output: '"2"' });
  assert.equal((await new Journal(app, "1.5").decide()).end.failure.error, "Quorate.Worker.InvalidInput");
});

test("a build is named after its source, and definitions need proper names", () => {
  assert.match(appOf(() => {}).build, /^[\da-f]{12}$/);
  assert.notEqual(appOf(() => {}).build, new App().build);
  assert.throws(() => appOf(() => {}).step("a", () => {}), /two functions/);
  assert.throws(() => new App().step("a/b", () => {}), RangeError);
});

test("a worker asks for the builds that it adopts, and a refusal ends it", async (t) => {
  const node = await startNode(t, ({ path }) =>
    path === "/v1/workflows/flow/builds" ? [200, { current: "new", adopts: ["old"] }] : [403, { error: "no" }],
  );
  await assert.rejects(new Client(node.address).serve(appOf(() => {}, { build: "new" })), PermissionDenied);
  assert.deepEqual(JSON.parse(node.requests[1].body).builds, ["flow/new", "flow/old"]);
  assert.equal(process.listenerCount("SIGTERM"), 0);
});

test("a limit on the rate keeps no workflow from being registered", async (t) => {
  const app = new App({ build: "one" });
  for (const name of "abcde") app.workflow(name, async () => {});
  const node = await startNode(t, ({ path }) => {
    if (!path.endsWith("/builds")) return [403, {}];
    return node.requests.length % 3 ? [200, { current: "one", adopts: [] }] : [429, { error: "too many requests" }];
  });
  const serving = new Client(node.address).serve(app, { signal: AbortSignal.timeout(10_000), warn() {} });
  await assert.rejects(serving, PermissionDenied);
  assert.equal(JSON.parse(node.requests.at(-1).body).builds.sort().join(), "a/one,b/one,c/one,d/one,e/one");
});

test("a start whose node dies finds its execution at the next, but not one with another input", async (t) => {
  const dying = await startNode(t, () => DIE);
  const other = await startNode(t, ({ method }) =>
    method === "GET"
      ? [200, { status: "SUCCEEDED", input: '{"n": 1}', output: "2" }]
      : [409, { error: "it exists", exception: "ExecutionAlreadyExists" }],
  );
  const client = new Client([dying.address, other.address]);
  assert.equal(await (await client.start("flow", { n: 1 })).result(), 2);
  assert.equal(other.requests[0].body, dying.requests[0].body);
  await assert.rejects(client.start("flow", { n: 2 }), Refused);
});
