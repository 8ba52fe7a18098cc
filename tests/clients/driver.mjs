// Lets the scenarios use the TypeScript client. `drivers.py` has the protocol.

import { once } from "node:events";
import { readFileSync } from "node:fs";
import { createInterface } from "node:readline";
import { setTimeout as sleep } from "node:timers/promises";
import { Client, ExecutionFailed, Failure, QuorateError } from "../../clients/typescript/dist/index.js";

let client = new Client();
let lease, worker, running, target;
const [watches, locks, observers] = [new Map(), new Map(), new Map()];

const bytes = (letters) => Buffer.from(letters, "latin1");
const letters = (buffer) => buffer.toString("latin1");
const leaderOf = (leader) => leader && [letters(leader.value), leader.fence];
const entryOf = (entry) =>
  entry && { ...entry, key: letters(entry.key), value: letters(entry.value), lease: entry.lease?.toString() ?? null };
const conditionOf = ([key, member, operator, operand]) => [bytes(key), member, operator, member === "value" ? bytes(operand) : operand];
const lossOf = async ({ signal }) => void (signal.aborted || (await once(signal, "abort")));

function operationOf([verb, key, value]) {
  const [kind, prefix] = verb.split("_");
  return kind === "put" ? { put: bytes(key), value: bytes(value) } : { [kind]: bytes(key), prefix: Boolean(prefix) };
}

/** The activity, which does what its input says. */
async function obey({ note, sleep_ms = 0, end, echo = null }, { signal, operationId }) {
  if (note) await client.put(note, "begun");
  await sleep(sleep_ms, undefined, { signal }).catch(() => client.put(note, "cancelled"));
  if (end === "refuse") throw new Failure("Declined", "as asked");
  if (end === "crash") throw new Error("as asked");
  return end === "overflow" ? "x".repeat(300_000) : { echo, operation_id: operationId };
}

const calls = {
  connect({ endpoints, ca, user, password }) {
    client = new Client({ endpoints, user, password, tls: ca && { ca: readFileSync(ca) } });
  },

  key_entry: async ({ key }) => entryOf(await client.entry(bytes(key))),
  async key_entries({ key }) {
    const { entries, revision } = await client.entries(bytes(key));
    return { entries: entries.map(entryOf), revision };
  },
  key_put: ({ key, value }) => client.put(bytes(key), bytes(value)),
  key_compare_and_set: ({ key, value, revision }) => client.compareAndSet(bytes(key), bytes(value), revision),
  key_delete: ({ key }) => client.delete(bytes(key)),
  key_delete_prefix: ({ key }) => client.deletePrefix(bytes(key)),
  key_fenced_put: ({ token, key, value }) => client.fenced(token).put(bytes(key), bytes(value)),
  async key_transaction({ when = [], then = [], otherwise = [] }) {
    const transaction = { when: when.map(conditionOf), success: then.map(operationOf), failure: otherwise.map(operationOf) };
    const outcome = await client.transaction(transaction);
    return { ...outcome, answers: outcome.answers.map((answer) => (Array.isArray(answer) ? answer.map(entryOf) : answer)) };
  },

  async watch_open({ key, prefix, after }) {
    watches.set(key, await client.watch(bytes(key), { prefix, after }));
  },
  async watch_next({ key }) {
    const { value: change } = await watches.get(key).next();
    return [letters(change.key), change.entry && letters(change.entry.value), change.revision];
  },

  async lease_grant({ seconds }) {
    lease = await client.lease({ durationMs: seconds * 1000 });
    return lease.id.toString();
  },
  lease_put: ({ key, value }) => client.put(bytes(key), bytes(value), { lease: lease.id }),
  lease_await_loss: () => lossOf(lease),
  lease_revoke: () => lease.revoke(),

  async lock_acquire({ name, duration_ms, wait_ms, shared, value }) {
    const lock = await client.lock(name, { durationMs: duration_ms, waitMs: wait_ms, shared, value });
    locks.set(name, lock);
    return { fence: lock.fence, token: lock.token };
  },
  lock_put: ({ name, key, value }) => locks.get(name).fenced().put(bytes(key), bytes(value)),
  lock_times: ({ name }) => [locks.get(name).stalenessMs(), locks.get(name).remainingMs()].map((ms) => ms && ms / 1000),
  lock_confirm: ({ name }) => locks.get(name).confirm(),
  lock_await_loss: ({ name }) => lossOf(locks.get(name)),
  lock_release: ({ name }) => locks.get(name).release(),

  election_leader: async ({ name }) => leaderOf(await client.leader(name)),
  async election_next({ name }) {
    if (!observers.has(name)) observers.set(name, client.observe(name));
    return leaderOf((await observers.get(name).next()).value);
  },

  worker_start({ name }) {
    worker = client.worker({ concurrency: 4 }).activity(name, obey);
    running = worker.run();
  },
  worker_stop() {
    worker.stop();
    return running;
  },

  workflow_start: async ({ workflow, payload, name, labels, priority }) => (await client.start(workflow, payload, { name, labels, priority })).name,
  workflow_result: ({ workflow, name }) => client.execution(workflow, name).result(),
  async workflow_describe({ workflow, name }) {
    const execution = client.execution(workflow, name);
    const { status, unreadSignals = [] } = await execution.describe();
    return { status, unread: unreadSignals, state: (await execution.state()) ?? null };
  },
  workflow_signal: ({ workflow, name, signal, payload, id }) => client.execution(workflow, name).signal(signal, payload, { id }),
  workflow_stop: ({ workflow, name, cause }) => client.execution(workflow, name).stop({ cause }),

  async target_register({ service, address, settings, seconds, campaign }) {
    target = await client.register(service, address, { settings, durationMs: seconds * 1000, campaign });
  },
  target_leave: () => target.leave(),
};

for await (const line of createInterface({ input: process.stdin })) {
  const { call, ...members } = JSON.parse(line);
  try {
    console.log(JSON.stringify({ value: (await calls[call](members)) ?? null }));
  } catch (error) {
    if (!(error instanceof QuorateError || error instanceof ExecutionFailed)) throw error;
    console.log(JSON.stringify({ error: error.name, status: error.status, message: error.message }));
  }
}
