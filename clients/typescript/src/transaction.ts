// Transactions: conditions and operations at one revision. They use etcd's JSON API, which takes any bytes and leases.

import { asBase64, asBuffer, type Bytes } from "./bytes.js";
import type { CallOptions, Nodes } from "./failover.js";
import type { Entry } from "./keys.js";

/** The target and the member of a comparison in etcd's API, by the member of `Entry` that is compared. */
const TARGETS = {
  value: ["VALUE", "value"],
  revision: ["MOD", "mod_revision"],
  created: ["CREATE", "create_revision"],
  version: ["VERSION", "version"],
  lease: ["LEASE", "lease"],
} as const;
const RESULTS = { "=": "EQUAL", "!=": "NOT_EQUAL", "<": "LESS", ">": "GREATER" } as const;

export type Operator = keyof typeof RESULTS;

/** A condition on a key's `Entry`. If the key does not exist, its numbers are 0, and no condition on its value holds. */
export type Condition =
  | readonly [key: Bytes, member: "value", operator: Operator, operand: Bytes]
  | readonly [key: Bytes, member: "revision" | "created" | "version", operator: Operator, operand: number]
  | readonly [key: Bytes, member: "lease", operator: Operator, operand: bigint];

/** Reads, writes or deletes a key. With `prefix`, it is about all keys that begin with that one. */
export type Operation =
  { get: Bytes; prefix?: boolean } | { put: Bytes; value: Bytes; lease?: bigint } | { delete: Bytes; prefix?: boolean };

/** The answer to a `get` is its entries, that to a `delete` how many keys there were, and a `put` has none. */
export type AnswerTo<O> = O extends { get: Bytes } ? Entry[] : O extends { delete: Bytes } ? number : undefined;

type Operations = readonly Operation[];

/** The branches have the names of etcd's API, since linters take an object with `then` for a promise. */
export interface Transaction<Success extends Operations = Operations, Failure extends Operations = Operations> {
  when?: readonly Condition[];
  /** Done if all conditions hold. */
  success?: Success;
  /** Done otherwise. */
  failure?: Failure;
}

/** What a transaction did, with an answer for each operation that was done. */
export type Outcome<Success extends Operations = Operations, Failure extends Operations = Operations> =
  | { succeeded: true; revision: number; answers: { [At in keyof Success]: AnswerTo<Success[At]> } }
  | { succeeded: false; revision: number; answers: { [At in keyof Failure]: AnswerTo<Failure[At]> } };

/** A key as etcd's API writes it: numbers as text, and without the members that are zero or empty. */
export interface KeyValue {
  key: string;
  value?: string;
  mod_revision?: string;
  create_revision?: string;
  version?: string;
  lease?: string;
}

interface Response {
  response_range?: { kvs?: KeyValue[] };
  response_delete_range?: { deleted?: string };
}

interface Committed {
  header: { revision?: string };
  succeeded?: boolean;
  responses?: Response[];
}

/** Sends a transaction. */
export async function commit(nodes: Nodes, transaction: Transaction, { signal }: CallOptions): Promise<Outcome> {
  const { when = [], success = [], failure = [], ...others } = transaction;
  // A branch under a wrong name would be left out, and the transaction would seem to succeed.
  const [other] = Object.keys(others);
  if (other) throw new TypeError(`a transaction has \`when\`, \`success\` and \`failure\`, not \`${other}\``);
  const request = { compare: when.map(comparisonOf), success: success.map(requestOf), failure: failure.map(requestOf) };
  const done = await nodes.call<Committed>("POST", "/v3/kv/txn", { body: JSON.stringify(request), signal });
  const answers = (done.responses ?? []).map(answerOf);
  return { succeeded: done.succeeded ?? false, revision: Number(done.header.revision ?? 0), answers };
}

/** Deletes the keys with a prefix outside a transaction, and returns how many there were. */
export async function deletePrefix(nodes: Nodes, prefix: Bytes, { signal }: CallOptions): Promise<number> {
  const body = JSON.stringify(spanOf(prefix, { prefix: true }));
  const done = await nodes.call<{ deleted?: string }>("POST", "/v3/kv/deleterange", { body, signal });
  return Number(done.deleted ?? 0);
}

function comparisonOf([key, member, operator, operand]: Condition): object {
  if (!Object.hasOwn(TARGETS, member) || !Object.hasOwn(RESULTS, operator)) {
    throw new TypeError(`a condition compares one of ${Object.keys(TARGETS)} by one of ${Object.keys(RESULTS)}`);
  }
  const [target, name] = TARGETS[member];
  const written = member === "value" ? asBase64(operand) : wholeNumber(operand);
  return { key: asBase64(key), target, result: RESULTS[operator], [name]: written };
}

function requestOf(operation: Operation): object {
  if ("put" in operation) {
    const lease = wholeNumber(operation.lease ?? 0);
    return { request_put: { key: asBase64(operation.put), value: asBase64(operation.value), lease } };
  }
  if ("get" in operation) return { request_range: spanOf(operation.get, operation) };
  if ("delete" in operation) return { request_delete_range: spanOf(operation.delete, operation) };
  throw new TypeError("an operation has `get`, `put` or `delete`");
}

function wholeNumber(number: number | bigint): string {
  if (typeof number === "bigint" || Number.isSafeInteger(number)) return number.toString();
  throw new TypeError(`revisions and versions are whole numbers, and leases bigints: ${number} is neither`);
}

function spanOf(begin: Bytes, { prefix }: { prefix?: boolean }): object {
  const key = asBuffer(begin);
  if (!key.length) throw new RangeError("a key or a prefix cannot be empty");
  if (!prefix) return { key: asBase64(key) };
  // The first key after all that have the prefix. If there is none, a zero byte stands for the end of all keys.
  const last = key.findLastIndex((byte) => byte !== 0xff);
  const end = last < 0 ? Buffer.of(0) : Buffer.concat([key.subarray(0, last), Buffer.of(key.readUInt8(last) + 1)]);
  return { key: asBase64(key), range_end: asBase64(end) };
}

function answerOf({ response_range: range, response_delete_range: deletion }: Response): AnswerTo<Operation> {
  if (range) return (range.kvs ?? []).map(entryOfKeyValue);
  return deletion ? Number(deletion.deleted ?? 0) : undefined;
}

export function entryOfKeyValue(stored: KeyValue): Entry {
  return {
    key: Buffer.from(stored.key, "base64"),
    value: Buffer.from(stored.value ?? "", "base64"),
    revision: Number(stored.mod_revision ?? 0),
    created: Number(stored.create_revision ?? 0),
    version: Number(stored.version ?? 0),
    lease: BigInt(stored.lease ?? 0) || undefined,
  };
}
