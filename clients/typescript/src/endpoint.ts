// One request to one node, and whether it may have been done when no answer comes.
//
// A node that stands still (its machine is moved, or a debugger holds it) takes connections and requests all the same,
// and does what it was asked when it wakes. So a connection is first asked for what any node answers at once:
//
// | the connection           | the request         | is sent         |
// |--------------------------|---------------------|-----------------|
// | has just answered        | may be repeated     | at once         |
// | has just answered        | may not be repeated | after the probe |
// | is new, or has been idle | any                 | after the probe |

import { isUtf8 } from "node:buffer";
import { isIP } from "node:net";
import type { Readable } from "node:stream";
import type { SecureContext } from "node:tls";
import { urlToHttpOptions } from "node:url";
import { Connection, type Message, type Origin } from "./connection.js";
import { type Answer, isObject, refusal, Unanswered, Unknown, Unreachable } from "./errors.js";

/** How long a node may take to answer, unless it is asked to wait. */
export const ANSWER_WITHIN_MS = 5000;
export const KEEP_ALIVE_PATH = "/v3/lease/keepalive";

/** What any node answers at once. */
const PROBE = { method: "GET", path: "/version" };
/** For how long after an answer a connection needs no probe. */
const FRESH_FOR_MS = 1000;
/** How many idle connections to a node are kept. */
const IDLE_CONNECTIONS_MAX = 256;

/** What is sent, and how long one node has for it. */
export interface Request extends Message {
  /** For the probe. */
  patienceMs: number;
  /** For the probe and the request together. */
  timeoutMs: number;
  mayRepeat: boolean;
}

interface Idle {
  connection: Connection;
  answeredAt: number;
}

/** A node, and the connections to it. */
export class Endpoint {
  readonly address: string;
  readonly #origin: Origin;
  /** The one that has answered last is at the end. */
  readonly #idle: Idle[] = [];

  /** `address` is `host:port`, `http://host:port` or `https://host:port`. With `tls`, each of them means TLS. */
  constructor(address: string, tls: SecureContext | undefined) {
    const [, scheme = "http", host] = /^(?:(\w+):\/\/)?(.*)$/s.exec(address) ?? [];
    const isSecure = tls !== undefined || scheme.toLowerCase() === "https";
    const url = `${isSecure ? "https" : "http"}://${host}`;
    if (!/^https?$/i.test(scheme) || !URL.canParse(url)) {
      throw new TypeError(`${address} is no endpoint: write host:port, or https://host:port`);
    }
    const parsed = new URL(url);
    const hostname = urlToHttpOptions(parsed).hostname ?? "";
    this.address = address;
    this.#origin = {
      address,
      authority: parsed.host,
      host: hostname,
      port: Number(parsed.port || (isSecure ? 443 : 80)),
      tls: isSecure ? { secureContext: tls, servername: isIP(hostname) ? undefined : hostname } : undefined,
    };
  }

  /** What the node answers. Rejects with `Unreachable` if it did nothing, and with `Unknown` if it may have. */
  async ask(request: Request): Promise<Answer> {
    const began = performance.now();
    const idle = this.#idle.pop();
    const connection = idle?.connection ?? new Connection(this.#origin);
    const isFresh = idle !== undefined && began - idle.answeredAt <= FRESH_FOR_MS;
    let answer: Answer<Buffer | Readable>;
    try {
      if (!request.mayRepeat || !isFresh) await this.#probe(connection, request);
      answer = await connection.send(request, request.timeoutMs - (performance.now() - began));
    } catch (error) {
      connection.close();
      if (error instanceof Unreachable) this.close();
      throw error;
    }
    if (!Buffer.isBuffer(answer.body)) return answer; // the stream closes its connection
    this.#idle.push({ connection, answeredAt: performance.now() });
    if (this.#idle.length > IDLE_CONNECTIONS_MAX) this.#idle.shift()?.connection.close();
    return this.#interpret(request.path, answer.status, answer.body);
  }

  /** Closes the idle connections. */
  close(): void {
    for (const { connection } of this.#idle.splice(0)) connection.close();
  }

  async #probe(connection: Connection, { patienceMs, timeoutMs, signal }: Request): Promise<void> {
    try {
      await connection.send({ ...PROBE, signal }, Math.min(patienceMs, timeoutMs));
    } catch (error) {
      throw error instanceof Unknown ? new Unreachable(error.message) : error; // the request was not sent
    }
  }

  #interpret(path: string, status: number, bytes: Buffer): Answer {
    let answer: Answer;
    try {
      answer = { status, body: bytes.length ? JSON.parse(bytes.toString()) : {} };
    } catch {
      answer = { status, body: isUtf8(bytes) ? bytes.toString() : bytes };
    }
    // A node explains each failure in JSON. So this is a proxy, which speaks for a node that it does not reach.
    if (status >= 500 && (!bytes.length || Buffer.isBuffer(answer.body) || !isObject(answer.body))) {
      throw new Unanswered(`${this.address}: status ${status}`);
    }
    if (path === KEEP_ALIVE_PATH && isObject(answer.body) && isObject(answer.body.error)) {
      // The answer is a stream, so its status was sent before the node knew of the error.
      answer = { status: Number(answer.body.error.http_code), body: { error: answer.body.error.message } };
    }
    if (answer.status !== 503) return answer;
    // `/v1` says so only if nothing was done, etcd's API also when it does not know.
    const Kind = path.startsWith("/v1/") ? Unreachable : Unknown;
    throw new Kind(`${this.address}: ${refusal(answer)}`);
  }
}
