// What a worker does around the function of a step or an undo.

import assert from "node:assert/strict";
import { test } from "node:test";
import { setImmediate as nextTurn } from "node:timers/promises";
import { App } from "../dist/index.js";
import { Journal } from "./journal.js";

const CONCERNED = '{"id": "operation", "arguments": "later"}';

function journalWith(call) {
  const app = new App();
  app.step("it", call);
  return new Journal(app);
}

test("an undo, a query and a resend wait for the attempt before them, and a retry does not", async () => {
  const calls = [];
  let finish;
  const journal = journalWith((input) => {
    calls.push(input);
    if (input === "hangs") return new Promise((resolve) => (finish = resolve));
  });
  const abandoned = new AbortController();
  const attempts = [
    journal.perform({ kind: "step", step: "it", command: 0 }, '"hangs"'),
    journal.perform({ kind: "step", step: "it", command: 0 }, '"retry"'),
    journal.perform({ kind: "undo", step: "it" }, CONCERNED, "operation:undo"),
    journal.perform({ kind: "query", step: "it" }, CONCERNED, "operation:query"),
    journal.perform({ kind: "step", step: "it" }, '"later"'),
    journal.perform({ kind: "step", step: "it" }, '"abandoned"', "operation", abandoned),
    journal.perform({ kind: "step", step: "it" }, '"other"', "other"),
  ];
  abandoned.abort();
  await nextTurn();
  assert.deepEqual(calls.splice(0), ["hangs", "retry", "other"]);
  finish();
  await Promise.all(attempts);
  assert.deepEqual(calls, ["later", "later", "later"]);
});

test("the result of an undo needs no JSON", async () => {
  const report = await journalWith(() => new Map()).perform({ kind: "undo", step: "it" }, CONCERNED);
  assert.deepEqual(report, { output: "null" });
});

test("a cause begins with the type and the message, and lacks the error's members; the log names the step", async () => {
  class Declined extends Error {
    headers = { authorization: "secret" };
  }
  const thrown = new Map([
    [new Declined("no", { cause: new RangeError("why") }), /^Declined: no\n +at .*Caused by RangeError: why/s],
    [new DOMException("late", "TimeoutError"), /^TimeoutError: late/],
    ["text", /^Error: 'text'/],
  ]);
  for (const [error, words] of thrown) {
    const journal = journalWith(() => Promise.reject(error));
    const { cause } = await journal.perform({ kind: "step", step: "it" }, "null");
    assert.match(cause, words);
    assert.doesNotMatch(cause, /secret/);
    assert.match(journal.warnings[0], /the step 'it' of \S+flow:one/);
  }
});
