// The exchanges of a worker with simulated nodes, and the JSON of its tasks.

import assert from "node:assert/strict";
import { once } from "node:events";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { Endpoint } from "../dist/endpoint.js";
import { Nodes } from "../dist/failover.js";
import { Client, LongNumber, PermissionDenied, parsePayload, stringifyPayload } from "../dist/index.js";
import { Shift } from "../dist/shift.js";
import { SILENCE, startNode, until } from "./nodes.js";

const taskOf = (taskToken, more) => ({ activity: 0, taskToken, input: "1", operationId: taskToken, ...more });

/** A node with a queue of tasks. `receiptOf` gets each report. */
async function startQueue(t, tasks, receiptOf = () => "accepted") {
  const batches = [];
  const node = await startNode(t, async ({ body }) => {
    const { reports, maxTasks = 0 } = JSON.parse(body);
    if (reports.length) batches.push(reports);
    else if (!tasks.length) await sleep(20);
    return [200, { receipts: await Promise.all(reports.map(receiptOf)), tasks: tasks.splice(0, maxTasks) }];
  });
  return Object.assign(node, { batches, results: () => batches.flat().filter((report) => "output" in report) });
}

async function runUntil(worker, condition) {
  const running = worker.run();
  await until(condition).finally(() => worker.stop());
  await running;
}

test("results that are ready together share a request, which claims the next tasks", async (t) => {
  const tasks = Array.from({ length: 64 }, (_, at) => taskOf(`t${at}`));
  const node = await startQueue(t, tasks);
  const worker = new Client(node.address).worker({ concurrency: 16 }).activity("a", async (input) => input + 1);
  await runUntil(worker, () => node.results().length === 64);
  const sizes = node.batches.map((batch) => batch.length);
  assert.deepEqual(sizes, [16, 16, 16, 16]);
});

test("a long report does not share its request", async (t) => {
  const node = await startQueue(t, [taskOf("short", { length: 400_000 }), taskOf("long", { length: 1_900_000 })]);
  const role = { wanted: {}, perform: async ({ length }) => ({ output: "x".repeat(length) }) };
  const shift = new Shift(new Nodes([new Endpoint(node.address)]), role, { concurrency: 2 });
  await runUntil(shift, () => node.results().length === 2);
  assert.ok(node.requests.every(({ body }) => body.length < 2 << 20));
});

test("a redelivered task begins only after a heartbeat for it was accepted", async (t) => {
  const tasks = [taskOf("over", { redelivered: true }), taskOf("open", { redelivered: true })];
  const node = await startQueue(t, tasks, ({ taskToken }) => (taskToken === "over" ? "gone" : "accepted"));
  const begun = [];
  const worker = new Client(node.address).worker().activity("a", (_, task) => begun.push(task.operationId));
  await runUntil(worker, () => node.results().length);
  assert.deepEqual(begun, ["open"]);
});

test("a task that is gone is aborted, and its result is not sent", async (t) => {
  const node = await startQueue(t, [taskOf("t")], () => "gone");
  const worker = new Client(node.address).worker().activity("a", (_, task) => once(task.signal, "abort"));
  await runUntil(worker, () => node.batches.length);
  assert.deepEqual(node.batches, [[{ taskToken: "t" }]]);
});

test("a task that ignores its abort loses its room, if its role says so", { timeout: 15_000 }, async (t) => {
  const node = await startQueue(t, [taskOf("hangs"), taskOf("next")], () => "gone");
  const perform = async ({ taskToken }) => (taskToken === "hangs" ? SILENCE : { output: "1" });
  const role = { wanted: {}, abandonAfterMs: 10, perform };
  await runUntil(new Shift(new Nodes([new Endpoint(node.address)]), role, { warn() {} }), () => node.results().length);
});

test("only a full worker polls for decisions, beside its ordinary poll, and a stop waits for them", async (t) => {
  const tasks = [taskOf("step")];
  const decisionPolls = [];
  const reported = [];
  const node = await startNode(t, async ({ body }) => {
    const { reports, maxTasks, decisionsOnly } = JSON.parse(body);
    if (decisionsOnly) return new Promise((answer) => decisionPolls.push(answer));
    reported.push(...reports.filter((report) => report.output).map((report) => report.taskToken));
    if (!reports.length) await sleep(5);
    return [200, { receipts: reports.map(() => "accepted"), tasks: tasks.splice(0, maxTasks) }];
  });
  const give = (at, token) => decisionPolls[at]([200, { receipts: [], tasks: [taskOf(token)] }]);
  const perform = async ({ taskToken }) => {
    if (taskToken === "step") await until(() => decisionPolls.length > reported.length);
    if (taskToken === "slow") await until(() => reported.includes("next"));
    return { output: "1" };
  };
  const shift = new Shift(new Nodes([new Endpoint(node.address)]), { wanted: {}, extraDecisionsMax: 3, perform }, {});
  const running = shift.run();
  t.after(() => shift.stop());
  await until(() => reported.length);
  give(0, "slow");
  const requestCount = node.requests.length;
  await until(() => node.requests.length > requestCount + 3);
  assert.equal(decisionPolls.length, 1);
  tasks.push(taskOf("step"), taskOf("next"));
  await until(() => reported.includes("slow"));
  shift.stop();
  await sleep(50);
  give(1, "last");
  await running;
  assert.deepEqual(reported, ["step", "step", "next", "slow", "last"]);
});

test("another node gets heartbeats while a report is overdue", async (t) => {
  const other = await startQueue(t, []);
  const late = await startQueue(t, [taskOf("t")], () => until(() => other.batches.length).then(() => "accepted"));
  const worker = new Client([late.address, other.address]).worker().activity("a", () => 1);
  await runUntil(worker, () => other.batches.length);
  assert.deepEqual(other.batches[0], [{ taskToken: "t" }]);
});

test("a refused worker reports what it has begun, and then rejects", async (t) => {
  const answers = [
    [200, { receipts: [], tasks: [taskOf("t")] }],
    [403, { error: "not this activity" }],
    [200, { receipts: ["accepted"], tasks: [] }],
  ];
  const node = await startNode(t, () => answers.shift() ?? SILENCE);
  const worker = new Client(node.address).worker().activity("a", () => 2);
  await assert.rejects(worker.run(), PermissionDenied);
  assert.deepEqual(JSON.parse(node.requests[2].body), { reports: [{ taskToken: "t", output: "2" }], maxTasks: 0 });
});

test("another role has members of its own, and hears the last receipt of its report", async (t) => {
  const receipts = ["unknown", "accepted"];
  const node = await startQueue(t, [{ taskToken: "t", question: 6 }], () => receipts.shift());
  const heard = [];
  const role = {
    wanted: { riddles: ["r"] },
    perform: async ({ question }) => ({ answer: question * 7 }),
    onReceipt: (_, report, receipt) => heard.push([report, receipt]),
  };
  await runUntil(new Shift(new Nodes([new Endpoint(node.address)]), role, {}), () => heard.length);
  assert.deepEqual(JSON.parse(node.requests[0].body).riddles, ["r"]);
  assert.deepEqual(node.batches[1], [{ taskToken: "t", answer: 42 }]);
  assert.deepEqual(heard, [[{ answer: 42 }, "accepted"]]);
});

test("a payload keeps each digit, and short numbers stay numbers", () => {
  const text = '[9007199254740993,0.10000000000000000001,1e999,0.30000000000000004,"\\"12345678901234567890",1.5]';
  const long = [9007199254740993n, new LongNumber("0.10000000000000000001"), new LongNumber("1e999")];
  assert.deepEqual(parsePayload(text), [...long, 0.1 + 0.2, '"12345678901234567890', 1.5]);
  assert.equal(stringifyPayload(parsePayload(text)), text);
  assert.deepEqual(parsePayload("[1.5000000000000000000,0.00000000000000000010]"), [1.5, 1e-19]);
});

test("what JSON would change silently is no payload", () => {
  const instances = [new Map(), new Error("no"), Promise.resolve(), new Uint8Array(1), new (class Money {})()];
  const others = [Number.NaN, "\ud800", new Date(Number.NaN), () => {}];
  for (const value of [...instances, ...others].map((member) => ({ member })))
    assert.throws(() => stringifyPayload(value), TypeError);
  assert.equal(stringifyPayload(undefined), "null");
});
