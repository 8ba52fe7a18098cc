// Watches: each change of some keys, once and in order, whichever nodes fail.
//
// `/v1/watch` marks the last change of each revision with that revision. The watch hands on only whole revisions, and
// asks the next node for what follows the last one. So a stream that breaks within a revision repeats nothing.
// The stream is read only while the caller waits, so a slow caller slows the node down instead of filling the memory.

import type { IncomingMessage } from "node:http";
import { type Bytes, percentEncoded } from "./bytes.js";
import { pause } from "./clock.js";
import { EVENT_STREAM } from "./endpoint.js";
import { Compacted, messageOf, Unreachable } from "./errors.js";
import type { CallOptions, Nodes } from "./failover.js";
import { bytesOf, type Entry, entryOf, type Row } from "./keys.js";
import { POLL_INTERVAL_MS, patiently } from "./outage.js";

/** How long a stream may be silent before its node counts as gone. A node sends a heartbeat at least every 15 s. */
const SILENCE_MS_MAX = 20_000;

/** A key was written or deleted. */
export interface Change {
  key: Buffer;
  revision: number;
  /** The key after the change; undefined if it was deleted. */
  entry: Entry | undefined;
}

export interface WatchOptions extends CallOptions {
  /** Watches all keys that begin with the key. */
  prefix?: boolean;
  /** Begins after this revision. Default: now. */
  after?: number;
}

/** The fields of a server-sent event. */
type Fields = Record<string, string>;

/**
 * The changes of keys, for `for await`. Leaving the loop closes the watch.
 *
 * Rejects with `Compacted` if changes that it has not seen are forgotten. Rejects with `Unreachable` when no node has
 * answered for 10 seconds; the watch can be used again after that, and misses nothing.
 */
export class Watch implements AsyncIterableIterator<Change>, AsyncDisposable {
  readonly #nodes: Nodes;
  readonly #path: string;
  readonly #signal: AbortSignal | undefined;
  readonly #closed = new AbortController();
  #after: number | undefined;
  #stream: { response: IncomingMessage; events: AsyncGenerator<Fields, never> } | undefined;
  /** What is left of the last revision, its first change at the end. */
  #changes: Change[] = [];
  /** Calls of `next` take turns. */
  #turn: Promise<unknown> = Promise.resolve();

  private constructor(nodes: Nodes, key: Bytes, { prefix, after, signal }: WatchOptions) {
    this.#nodes = nodes;
    this.#path = `/v1/watch?${prefix ? "prefix" : "key"}=${percentEncoded(key)}`;
    this.#after = after;
    this.#signal = signal;
    signal?.addEventListener("abort", () => this.close(), { signal: this.#closed.signal });
  }

  /** A watch that has begun. */
  static async open(nodes: Nodes, key: Bytes, options: WatchOptions): Promise<Watch> {
    options.signal?.throwIfAborted();
    const watch = new Watch(nodes, key, options);
    try {
      await watch.#connect();
      await watch.#receive(); // the first event names the revision at which the watch begins
    } catch (error) {
      watch.close();
      options.signal?.throwIfAborted();
      throw error;
    }
    return watch;
  }

  /** The next change. */
  next(): Promise<IteratorResult<Change, undefined>> {
    const next = this.#turn.then(() => this.#next());
    this.#turn = next.catch(() => {});
    return next;
  }

  /** Ends the watch, and with it a loop over it. */
  close(): void {
    this.#closed.abort();
    this.#disconnect();
  }

  async return(): Promise<IteratorResult<Change, undefined>> {
    this.close();
    return { done: true, value: undefined };
  }

  [Symbol.asyncIterator](): this {
    return this;
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.close();
  }

  async #next(): Promise<IteratorResult<Change, undefined>> {
    const closed = this.#closed.signal;
    while (!closed.aborted) {
      const change = this.#changes.pop();
      if (change) return { done: false, value: change };
      try {
        await this.#advance();
      } catch (error) {
        if (!closed.aborted) throw error;
      }
    }
    this.#signal?.throwIfAborted();
    return { done: true, value: undefined };
  }

  async #advance(): Promise<void> {
    if (!this.#stream) await patiently(() => this.#connect(), this.#closed.signal);
    try {
      await this.#receive();
    } catch (error) {
      this.#disconnect();
      if (!(error instanceof Unreachable)) throw error;
      await pause(POLL_INTERVAL_MS, this.#closed.signal);
    }
  }

  async #connect(): Promise<void> {
    const path = this.#after === undefined ? this.#path : `${this.#path}&after=${this.#after}`;
    const options = { headers: { accept: EVENT_STREAM }, signal: this.#closed.signal };
    const response = await this.#nodes.call<IncomingMessage>("GET", path, options);
    this.#stream = { response, events: eventsOf(response) };
    if (this.#closed.signal.aborted) this.#disconnect();
  }

  #disconnect(): void {
    this.#stream?.response.destroy();
    this.#stream = undefined;
  }

  /** Reads up to the end of the next revision. */
  async #receive(): Promise<void> {
    const changes: Change[] = [];
    while (this.#stream) {
      const { value: fields } = await this.#stream.events.next();
      const row = JSON.parse(fields.data ?? "null");
      if (fields.event === "error") {
        // Unless history is missing, the answer to the next request says whether the watch can go on.
        throw "compacted" in row ? new Compacted(row.error, 410) : new Unreachable(row.error);
      }
      if (row) changes.push(changeOf(row));
      if (fields.id !== undefined) {
        this.#after = Number(fields.id);
        this.#changes = changes.reverse();
        return;
      }
    }
    throw new Unreachable("the watch is closed");
  }
}

/** Each whole event of a response. Rejects with `Unreachable` when the stream ends or is silent for too long. */
async function* eventsOf(response: IncomingMessage): AsyncGenerator<Fields, never> {
  const onSilence = () => response.destroy(new Error("the node is silent"));
  let timer = setTimeout(onSilence, SILENCE_MS_MAX);
  let rest = "";
  try {
    for await (const chunk of response.setEncoding("utf8")) {
      clearTimeout(timer);
      const events = (rest + chunk).split("\n\n");
      rest = events.pop() ?? "";
      yield* events.map(fieldsOf);
      timer = setTimeout(onSilence, SILENCE_MS_MAX);
    }
  } catch (error) {
    throw new Unreachable(`the stream broke: ${messageOf(error)}`);
  } finally {
    clearTimeout(timer);
  }
  throw new Unreachable("the stream has ended");
}

function fieldsOf(event: string): Fields {
  const fields: Fields = {};
  for (const line of event.split("\n")) {
    const colon = line.indexOf(": ");
    if (colon > 0) fields[line.slice(0, colon)] = line.slice(colon + 2);
  }
  return fields;
}

function changeOf(row: Row & { type: "put" | "delete" }): Change {
  return { key: bytesOf(row, "key"), revision: row.revision, entry: row.type === "put" ? entryOf(row) : undefined };
}
