// The keys with a prefix as a JSON file, in the format of `quorate key export`.
//
// A key with a lease belongs to the process that renews it. So it is not exported, and an import neither deletes it nor takes its lease.

import { asField, type Bytes, escaped, fromBase64, fromField } from "../bytes";
import { asFailure, Failure, request } from "./http";
import { asEntry, type Entry, type EntryRow, put, remove, type Write, writeAll } from "./keys";
import { afterPrefix } from "./users";

const PAGE_LEN = 1000;
/** What one transaction has at most. Both fit the default limits. */
const BATCH_LEN_MAX = 128;
const BATCH_BYTES = 1 << 20;

/** Whether the keyspace of a key has transactions and old revisions. */
export type Compares = (key: Bytes) => boolean;

export interface KeyFile {
  prefix?: Bytes;
  keys: Map<Bytes, Bytes>;
}

/** Those of one keyspace that `compares` are of one revision. */
async function loadEntries(prefix: Bytes, compares: Compares): Promise<Map<Bytes, Entry>> {
  type Page = { header?: { revision?: string }; kvs?: (EntryRow & { key: string })[]; more?: boolean };
  const entries = new Map<Bytes, Entry>();
  const range = { range_end: btoa(afterPrefix(prefix) || "\0"), limit: PAGE_LEN };
  let [from, revision]: [string, string | undefined] = [prefix || "\0", undefined];
  for (;;) {
    const page: Page = await request("POST", "v3/kv/range", { json: { ...range, key: btoa(from), revision } });
    revision ??= compares(prefix) ? page.header?.revision : "0";
    for (const row of page.kvs ?? []) {
      entries.set(fromBase64(row.key), asEntry(row));
      from = `${fromBase64(row.key)}\0`;
    }
    if (!page.more) return entries;
  }
}

/** The file's text, and how many keys it has and leaves out. */
export async function exported(
  prefix: Bytes,
  compares: Compares,
): Promise<{ text: string; keys: number; leased: number }> {
  const all = [...(await loadEntries(prefix, compares))];
  const rows = all.filter(([, entry]) => !entry.lease);
  const lines = rows.map(([key, { value }]) => JSON.stringify({ ...asField("key", key), ...asField("value", value) }));
  const head = Object.entries(asField("prefix", prefix)).map(([name, text]) => `"${name}": ${JSON.stringify(text)}`);
  const text = `{\n  ${head},\n  "keys": [${lines.map((line) => `\n    ${line}`).join(",")}\n  ]\n}\n`;
  return { text, keys: rows.length, leased: all.length - rows.length };
}

/** Reads UTF-8, and UTF-16 with its mark, which PowerShell writes. */
export async function readKeyFile(file: Blob): Promise<KeyFile> {
  const bytes = new Uint8Array(await file.arrayBuffer());
  const encoding = { "255,254": "utf-16le", "254,255": "utf-16be" }[bytes.slice(0, 2).join()] ?? "utf-8";
  return parse(JSON.parse(new TextDecoder(encoding, { fatal: true }).decode(bytes)) ?? {});
}

type Row = Record<string, unknown>;

/** `kvs` is etcdctl's list, whose keys and values are all in base64. */
function parse(file: Row & { kvs?: Row[] }): KeyFile {
  const ofEtcdctl = ({ key, value = "", lease }: Row) => ({ key_base64: key, value_base64: value, lease });
  const rows = file.keys ?? file.kvs?.map(ofEtcdctl);
  if (!Array.isArray(rows)) throw new Error("it has no list “keys”");
  const prefix = field(file, "prefix");
  const keys = new Map<Bytes, Bytes>();
  for (const [at, row] of rows.entries()) {
    if (row?.lease) continue;
    const [key, value] = [field(row ?? {}, "key"), field(row ?? {}, "value")];
    if (!key) throw new Error(`entry ${at + 1} has no “key”`);
    if (value === undefined) throw new Error(`${escaped(key)} has no “value”`);
    if (!key.startsWith(prefix ?? "")) throw new Error(`${escaped(key)} does not begin with the file's “prefix”`);
    if (keys.has(key)) throw new Error(`${escaped(key)} is there twice`);
    keys.set(key, value);
  }
  return { prefix, keys };
}

function field(row: Row, name: string): Bytes | undefined {
  const forms = [row[name], row[`${name}_base64`]].filter((form) => form !== undefined);
  if (forms.length === 0) return undefined;
  if (forms.length > 1 || typeof forms[0] !== "string") throw new Error(`a “${name}” must be one text, in quotes`);
  return fromField(row, name);
}

/** What would make the store equal to the file, in the order of the keys. Deletions need the file's prefix. */
export async function differences({ prefix, keys }: KeyFile, compares: Compares): Promise<Write[]> {
  const present = await loadEntries(prefix ?? commonPrefix([...keys.keys()]), compares);
  const others = prefix === undefined ? [] : [...present].filter(([key, entry]) => !keys.has(key) && !entry.lease);
  const all = [...keys.keys(), ...others.map(([key]) => key)].sort();
  const writes = all.map((key) => ({ key, value: keys.get(key), expected: present.get(key) ?? null }));
  return writes.filter(({ value, expected }) => value !== expected?.value);
}

function commonPrefix(keys: Bytes[]): Bytes {
  let [common = ""]: string[] = keys;
  for (const key of keys) while (!key.startsWith(common)) common = common.slice(0, -1);
  return common as Bytes;
}

/** Stops at a key that has changed since `differences`, where its keyspace `compares`. */
export async function write(writes: Write[], compares: Compares): Promise<void> {
  let done = 0;
  try {
    for (let first = writes[0]; first; first = writes[done]) {
      const batch = leading(writes.slice(done, done + BATCH_LEN_MAX), compares);
      if (compares(first.key)) await writeAll(batch, "a key has changed since the preview");
      else await (first.value === undefined ? remove(first.key, "anything") : put(first.key, first.value, "anything"));
      done += batch.length;
    }
  } catch (error) {
    const { status, message, isUnknown } = asFailure(error);
    const why = message.replace(/^Nothing was written: /, "");
    throw done === 0
      ? error
      : new Failure(status, `Only ${done} of ${writes.length} changes are written: ${why}`, isUnknown);
  }
}

/** The first write, and those after it that fit into its transaction. */
function leading(writes: Write[], compares: Compares): Write[] {
  let bytes = 0;
  const end = writes.findIndex(({ key, value = "" }) => {
    bytes += 2 * key.length + value.length;
    return bytes > BATCH_BYTES || !compares(key);
  });
  return end < 0 ? writes : writes.slice(0, Math.max(end, 1));
}
