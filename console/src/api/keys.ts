// Keys. Lists and histories come from `/v1`. A single key is read and written through `/v3`, where the key is in the body: a proxy that
// merges or decodes the slashes of a path could otherwise turn a write of `/a` into one of `a`.

import { type Bytes, fromBase64, fromField, inUrl } from "../bytes";
import { asFailure, Failure, get, type Int, request } from "./http";
import type * as api from "./schema";

export const PAGE_ROWS = 100;
const HISTORY_ROWS = 20;
/** How many requests fill one page. A search looks at about 100,000 keys in each. */
export const REQUESTS_MAX = 10;

/** A key, or a prefix that stands for all keys below it. */
export interface Name {
  name: Bytes;
  isPrefix: boolean;
  valueBytes?: number;
  isLeased?: boolean;
  keyspace?: string;
}

export interface Listing {
  names: Name[];
  next?: string;
}

export interface Entry {
  value: Bytes;
  revision: string;
  created: string;
  version: string;
  /** In hex. */
  lease?: string;
}

export interface Change {
  type: "put" | "delete";
  key: Bytes;
  value: Bytes;
  revision: Int;
  version?: Int;
}

export interface History {
  changes: Change[];
  compacted: Int;
  next?: string;
}

export function listingPath(prefix: Bytes, delimiter: Bytes, search: Bytes): string {
  const narrowing = search ? `&search=${inUrl(search)}` : delimiter && `&delimiter=${inUrl(delimiter)}`;
  return `/v1/keys?prefix=${inUrl(prefix)}${narrowing}&limit=${PAGE_ROWS}`;
}

export async function loadListing(path: string, signal: AbortSignal): Promise<Listing> {
  const prefixes: Name[] = [];
  const keys: Name[] = [];
  let next: string | undefined = path;
  for (let asked = 0; next && asked < REQUESTS_MAX && prefixes.length + keys.length < PAGE_ROWS; asked++) {
    const page: api.NamePage = await get(next.slice(1), signal);
    for (const row of page.prefixes) {
      prefixes.push({ name: fromField(row, "prefix"), isPrefix: true, keyspace: row.keyspace });
    }
    for (const row of page.keys) {
      keys.push({ name: fromField(row, "key"), isPrefix: false, valueBytes: row.value_bytes, isLeased: !!row.lease });
    }
    next = page.next;
  }
  return { names: [...prefixes, ...keys], next };
}

export async function loadCount(prefix: Bytes, signal: AbortSignal): Promise<Int> {
  return (await get<api.KeyCount>(`v1/keys/count?prefix=${inUrl(prefix)}`, signal)).count;
}

/** A key as `/v3` gives it. */
export type EntryRow = Partial<Record<"value" | "mod_revision" | "create_revision" | "version" | "lease", string>>;

/** `null` if the key does not exist. */
export async function loadEntry(key: Bytes, signal?: AbortSignal): Promise<Entry | null> {
  const { kvs } = await request<{ kvs?: EntryRow[] }>("POST", "v3/kv/range", { json: { key: btoa(key) }, signal });
  return kvs?.[0] ? asEntry(kvs[0]) : null;
}

export function asEntry({ value, mod_revision = "0", create_revision = "0", version = "0", lease }: EntryRow): Entry {
  const hex = lease && BigInt.asUintN(64, BigInt(lease)).toString(16);
  return { value: fromBase64(value), revision: mod_revision, created: create_revision, version, lease: hex };
}

export function historyPath(key: Bytes): string {
  return `/v1/history/${inUrl(key)}?limit=${HISTORY_ROWS}`;
}

export async function loadHistory(path: string, signal: AbortSignal): Promise<History> {
  const history = await get<History>(path.slice(1), signal);
  return { ...history, changes: history.changes.map(asChange) };
}

/** A row of a history or of a watch, with its key and value as bytes. */
export function asChange(row: Change): Change {
  return { ...row, key: fromField(row, "key"), value: fromField(row, "value") };
}

/** What a write expects of its key: this entry, no entry, or anything in a keyspace that cannot compare. */
export type Expected = Entry | null | "anything";

/** A put, or without `value` a deletion. */
export interface Write {
  key: Bytes;
  value?: Bytes;
  expected: Entry | null;
}

/** A key that has a lease keeps it. */
export async function put(key: Bytes, value: Bytes, expected: Expected): Promise<void> {
  if (expected === "anything") return send("put", { key: btoa(key), value: btoa(value) });
  return writeOne({ key, value, expected });
}

export async function remove(key: Bytes, expected: Expected): Promise<void> {
  if (expected === "anything") return send("deleterange", { key: btoa(key) });
  return writeOne({ key, expected });
}

/** `/v3` answers 503 also to a write that timed out, and that may still take effect. */
async function send<T>(call: string, json: object): Promise<T> {
  try {
    return await request<T>("POST", `v3/kv/${call}`, { json });
  } catch (error) {
    const failure = asFailure(error);
    throw failure.status === 503 ? new Failure(503, failure.message, true) : failure;
  }
}

function writeOne(write: Write): Promise<void> {
  const { expected } = write;
  return writeAll(
    [write],
    expected ? `the key has changed since revision ${expected.revision}` : "the key exists already",
  );
}

/** Writes at one revision, or fails with `why` if a key is not as expected. */
export async function writeAll(writes: Write[], why: string): Promise<void> {
  const compare = writes.map(({ key, expected }) => ({
    key: btoa(key),
    target: "MOD",
    result: "EQUAL",
    mod_revision: expected?.revision ?? "0",
  }));
  const success = writes.map(({ key, value, expected }) =>
    value === undefined
      ? { request_delete_range: { key: btoa(key) } }
      : { request_put: { key: btoa(key), value: btoa(value), ignore_lease: Boolean(expected?.lease) } },
  );
  const { succeeded } = await send<{ succeeded?: boolean }>("txn", { compare, success });
  if (!succeeded) throw new Failure(412, `Nothing was written: ${why}.`);
}
