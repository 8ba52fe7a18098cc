// Keys and their values, and writes that the cluster refuses once a lock is lost.

import { asBuffer, type Bytes, percentEncoded } from "./bytes.js";
import { errorOf, Lost, refusal, writeErrorOf } from "./errors.js";
import type { CallOptions, Nodes, RequestOptions } from "./failover.js";

/** The most keys that a node sends in one answer. */
const PAGE_KEYS_MAX = 1000;

/** A key with its value. */
export interface Entry {
  key: Buffer;
  value: Buffer;
  /** The revision of the last change. */
  revision: number;
  /** The revision that created the key. */
  created: number;
  /** How often the key was written since then, the creation included. */
  version: number;
  /** The id of the lease that the key ends with. */
  lease: bigint | undefined;
}

/** All keys with a prefix, in order. */
export interface Listing {
  entries: Entry[];
  /** The revision at which all were read; a watch goes on after it. 0 in hashed keyspaces and in `quorum` ones. */
  revision: number;
}

/** A key as `/v1` writes it: bytes as text if they are UTF-8, and otherwise as base64 under another name. */
export interface Row {
  key?: string;
  key_base64?: string;
  value?: string;
  value_base64?: string;
  revision: number;
  created: number;
  version: number;
  lease?: string;
}

interface Page {
  keys: Row[];
  revision: number;
  next?: string;
}

/** Writes under one grant of a lock. They reject with `Lost` once it is over. The keys must be in the lock's keyspace. */
export class Fenced {
  readonly #nodes: Nodes;
  readonly #headers: Record<string, string>;

  constructor(nodes: Nodes, token: string) {
    this.#nodes = nodes;
    // Node writes a header as Latin-1, and a token of another client may have any letters.
    this.#headers = { "quorate-fence": token.replace(/[^ -~]+/g, (letters) => percentEncoded(letters)) };
  }

  /** Writes a key, and returns the revision of the write. */
  async put(key: Bytes, value: Bytes, { signal }: CallOptions = {}): Promise<number> {
    const done = await this.#write<{ revision: number }>("PUT", key, { body: asBuffer(value), signal });
    return done.revision;
  }

  /** Deletes a key, and returns whether it existed. */
  async delete(key: Bytes, { signal }: CallOptions = {}): Promise<boolean> {
    const done = await this.#write<{ deleted: number }>("DELETE", key, { signal });
    return Boolean(done.deleted);
  }

  async #write<Body>(method: string, key: Bytes, options: RequestOptions): Promise<Body> {
    const answer = await this.#nodes.request(method, pathOf(key), { ...options, headers: this.#headers });
    if (answer.status === 412) throw new Lost(refusal(answer));
    if (answer.status !== 200) throw writeErrorOf(answer);
    return answer.body as Body;
  }
}

/** The entry of a key, or undefined if the key does not exist. */
export async function readEntry(nodes: Nodes, key: Bytes, options: RequestOptions): Promise<Entry | undefined> {
  const answer = await nodes.request("GET", pathOf(key), { ...options, headers: { accept: "application/json" } });
  if (answer.status === 404) return undefined;
  if (answer.status !== 200) throw errorOf(answer);
  return entryOf(answer.body as Row);
}

/** Reads the keys with a prefix, page by page. */
export async function readListing(nodes: Nodes, prefix: Bytes, options: CallOptions): Promise<Listing> {
  let page = await nodes.call<Page>("GET", `/v1/kv?prefix=${percentEncoded(prefix)}&limit=${PAGE_KEYS_MAX}`, options);
  const listing = { entries: page.keys.map(entryOf), revision: page.revision };
  while (page.next !== undefined) {
    page = await nodes.call<Page>("GET", page.next, options);
    listing.entries.push(...page.keys.map(entryOf));
  }
  return listing;
}

export function entryOf(row: Row): Entry {
  const { revision, created, version } = row;
  const lease = row.lease === undefined ? undefined : BigInt.asIntN(64, BigInt(`0x${row.lease}`));
  return { key: bytesOf(row, "key"), value: bytesOf(row, "value"), revision, created, version, lease };
}

export function bytesOf(row: Row, member: "key" | "value"): Buffer {
  const text = row[member];
  return text === undefined ? Buffer.from(row[`${member}_base64`] ?? "", "base64") : Buffer.from(text);
}

export function pathOf(key: Bytes): string {
  const encoded = percentEncoded(key);
  if (!encoded) throw new RangeError("a key cannot be empty");
  return `/v1/kv/${encoded}`;
}
