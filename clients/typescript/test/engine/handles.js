// Handles on real nodes, beside `worker.js`. tests/workflows/test_code_typescript.py runs this file.

import assert from "node:assert/strict";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { Client, Refused } from "quorate";

const client = new Client();

test("a start with a name is repeatable, but only with its input", async () => {
  for (const _ of [1, 2]) assert.equal(await (await client.start("count", 3, { name: "once" })).result(), 3);
  await assert.rejects(client.start("count", 4, { name: "once" }), Refused);
  await assert.rejects(client.execution("count", "never").result(), Refused);
});

test("a handle reads the state, gives up a wait, and stops", async () => {
  const handle = await client.start("twoSteps", null, { labels: { by: "test" }, priority: 1 });
  while (!(await handle.state())) await sleep(20);
  await assert.rejects(handle.result({ signal: AbortSignal.timeout(50) }), { name: "TimeoutError" });
  await handle.stop({ cause: "enough" });
  await assert.rejects(handle.result(), { name: "ExecutionFailed", status: "ABORTED", cause: "enough" });
});

test("children that are cancelled at once do not run on, a bad signal is dropped, and a last label counts", async () => {
  const handle = await client.start("hasty", null, { name: "hasty" });
  for (const number of ["seven", 7]) await handle.signal("number", number);
  assert.equal(await handle.result(), 7);
  assert.deepEqual((await handle.describe()).labels, { began: "true", ended: "true" });
  await assert.rejects(client.execution("twoSteps", "hasty-unsent").describe(), Refused);
  const sent = client.execution("twoSteps", "hasty-sent").result({ signal: AbortSignal.timeout(20_000) });
  await assert.rejects(sent, (error) => error.status === "ABORTED" || error instanceof Refused);
});

test("a function that starts anew keeps its signals, of which a repeated one counts once", async () => {
  const handle = await client.start("rounds", []);
  for (const number of [10, 10, 20, 0]) await handle.signal("next", number, { id: `id-${number}` });
  assert.deepEqual(await handle.result(), [11, 21]);
});
