// Which node gets a request, and what a lock and a watch make of nodes that fail.

import assert from "node:assert/strict";
import { once } from "node:events";
import { test } from "node:test";
import { Client, Compacted, Lost, Unknown } from "../dist/index.js";
import { DIE, SILENCE, startNode, until } from "./nodes.js";

const written = () => [200, { revision: 7 }];
const GRANT = [200, { fence: 3, key: "job/1f" }];

async function cluster(t, ...answers) {
  const nodes = await Promise.all(answers.map((answer) => startNode(t, answer)));
  return [new Client(nodes.map((node) => node.address)), ...nodes];
}

test("requests that follow each other share one connection and one probe", async (t) => {
  const [client, node] = await cluster(t, written);
  for (let count = 0; count < 10; count++) await client.put("a", "1");
  assert.deepEqual([node.connectionCount, node.probeCount], [1, 1]);
});

test("the next node gets a write with the same operation id", async (t) => {
  const [client, first, second] = await cluster(t, () => DIE, written);
  assert.equal(await client.put("a", "1"), 7);
  assert.ok(first.requests[0].headers["idempotency-key"]);
  assert.equal(second.requests[0].headers["idempotency-key"], first.requests[0].headers["idempotency-key"]);
});

test("a request kills two nodes at most", async (t) => {
  const die = () => DIE;
  const [client, , , third] = await cluster(t, die, die, written);
  await assert.rejects(client.put("a", "1"), Unknown);
  assert.equal(third.requests.length, 0);
});

test("a write is sent without its id only if no node may have it", async (t) => {
  const refusesIds = ({ headers }) => (headers["idempotency-key"] ? [400, { error: "no ids" }] : written());
  const [alone] = await cluster(t, refusesIds);
  assert.equal(await alone.put("a", "1"), 7);
  const [client, , second] = await cluster(t, () => DIE, refusesIds);
  await assert.rejects(client.put("a", "1"), Unknown);
  assert.equal(second.requests.length, 1);
});

test("what may not be repeated goes neither to a second node nor to one that stands still", async (t) => {
  const [client, , second] = await cluster(t, () => DIE, written);
  await assert.rejects(client.request("POST", "/v1/other"), Unknown);
  assert.equal(second.requests.length, 0);

  const [other, still] = await cluster(t, written, written);
  await other.put("a", "1");
  still.isStill = true;
  assert.equal((await other.request("POST", "/v1/other", { timeoutMs: 1000 })).status, 200);
  assert.equal(still.requests.length, 1);
});

test("an aborted call rejects with the reason, and asks no other node", async (t) => {
  const [client, first, second] = await cluster(t, () => SILENCE, written);
  const abort = new AbortController();
  const reading = client.get("a", { signal: abort.signal });
  await until(() => first.requests.length);
  abort.abort(new RangeError("enough"));
  await assert.rejects(reading, RangeError);
  assert.equal(second.probeCount, 0);
});

test("concurrent requests share one login", async (t) => {
  const node = await startNode(t, ({ path }) => (path.endsWith("authenticate") ? [200, { token: "t" }] : written()));
  const client = new Client({ endpoints: node.address, user: "app", password: "secret" });
  await Promise.all([client.put("a", "1"), client.put("b", "1"), client.put("c", "1")]);
  const tokens = node.requests.map((request) => request.headers.authorization);
  assert.deepEqual(tokens, [undefined, "t", "t", "t"]);
});

test("a lock is lost when its renewals get no answer", async (t) => {
  const [client] = await cluster(t, ({ method }) => (method === "PUT" ? SILENCE : GRANT));
  const lock = await client.lock("job", { durationMs: 600 });
  await once(lock.signal, "abort");
  assert.equal(lock.remainingMs(), 0);
  await assert.rejects(lock[Symbol.asyncDispose](), Lost);
});

test("a lock knows that it is too stale before any timer has fired", async (t) => {
  const [client] = await cluster(t, () => GRANT);
  const lock = await client.lock("job", { durationMs: 500 });
  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 410);
  assert.throws(() => lock.check(), Lost);
});

test("a lock that is granted after its wait was aborted is given back", async (t) => {
  let grant;
  const granted = new Promise((resolve) => {
    grant = resolve;
  });
  const [client, node] = await cluster(t, ({ method }) => (method === "POST" ? granted : [200, {}]));
  const abort = new AbortController();
  const waiting = client.lock("job", { signal: abort.signal });
  await until(() => node.requests.length);
  abort.abort();
  await assert.rejects(waiting, { name: "AbortError" });
  await until(() => node.requests.length > 1);
  const before = node.requests.length;
  grant(GRANT);
  await until(() => node.requests.length > before);
  assert.equal(node.requests.at(-1).method, "DELETE");
});

test("a stream that breaks within a revision repeats nothing", async (t) => {
  const change = (key) => `data: ${JSON.stringify({ type: "delete", key, revision: 5 })}\n\n`;
  const streams = (text) => (_, response) => {
    response.end(`id: 4\n\n${text}`);
    return SILENCE;
  };
  const compacted = 'event: error\ndata: {"error": "forgotten", "compacted": 9}\n\n';
  const parts = [streams(change("a")), streams(`${change("a")}id: 5\n${change("b")}${compacted}`)];
  const [client, node] = await cluster(t, (request, response) => parts.shift()(request, response));
  const keys = [];
  await assert.rejects(async () => {
    for await (const { key } of await client.watch("", { prefix: true })) keys.push(`${key}`);
  }, Compacted);
  assert.deepEqual(keys, ["a", "b"]);
  assert.match(node.requests[1].path, /after=4$/);
});
