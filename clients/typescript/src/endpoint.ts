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
//
// Rejected: one `Agent` for all connections to a node. It could give the probe and the request different connections.

import { isUtf8 } from "node:buffer";
import * as http from "node:http";
import * as https from "node:https";
import type { SecureContext } from "node:tls";
import { urlToHttpOptions } from "node:url";
import { type Answer, isObject, messageOf, refusal, Unanswered, Unknown, Unreachable } from "./errors.js";

/** How long a node may take to answer, unless it is asked to wait. */
export const ANSWER_WITHIN_MS = 5000;
export const KEEP_ALIVE_PATH = "/v3/lease/keepalive";
/** A request that accepts this media type gets the open response as the body of its answer. */
export const EVENT_STREAM = "text/event-stream";

/** What any node answers at once. */
const PROBE = { method: "GET", path: "/version" };
/** For how long after an answer a connection needs no probe. */
const FRESH_FOR_MS = 1000;
/** How many idle connections to a node are kept, and for how long. */
const IDLE_CONNECTIONS_MAX = 256;
const IDLE_MS_MAX = 30_000;
/** A timer that is set for longer fires at once. */
const TIMER_MS_MAX = 2 ** 31 - 1;

/** What is sent. */
export interface Message {
  method: string;
  path: string;
  body?: string | Uint8Array;
  headers?: Record<string, string>;
  signal?: AbortSignal;
}

/** What is sent, and how long one node has for it. */
export interface Request extends Message {
  /** For the probe. */
  patienceMs: number;
  /** For the probe and the request together. */
  timeoutMs: number;
  mayRepeat: boolean;
}

interface Connection {
  /** Has one socket at most. An idle socket does not keep the process from ending. */
  agent: http.Agent;
  answeredAt: number;
}

/** A node, and the connections to it. */
export class Endpoint {
  readonly address: string;
  readonly #host: http.RequestOptions;
  readonly #isSecure: boolean;
  readonly #tls: SecureContext | undefined;
  /** The one that has answered last is at the end. */
  readonly #idle: Connection[] = [];

  /** `address` is `host:port`, `http://host:port` or `https://host:port`. With `tls`, each of them means TLS. */
  constructor(address: string, tls: SecureContext | undefined) {
    const [, scheme = "http", host] = /^(?:(\w+):\/\/)?(.*)$/s.exec(address) ?? [];
    this.#isSecure = tls !== undefined || scheme.toLowerCase() === "https";
    const url = `${this.#isSecure ? "https" : "http"}://${host}`;
    if (!/^https?$/i.test(scheme) || !URL.canParse(url)) {
      throw new TypeError(`${address} is no endpoint: write host:port, or https://host:port`);
    }
    const { hostname, port } = urlToHttpOptions(new URL(url));
    this.address = address;
    this.#host = { hostname, port };
    this.#tls = tls;
  }

  /** What the node answers. Rejects with `Unreachable` if it did nothing, and with `Unknown` if it may have. */
  async ask(request: Request): Promise<Answer> {
    const began = performance.now();
    const connection = this.#idle.pop() ?? this.#newConnection();
    let answer: Answer<Buffer | http.IncomingMessage>;
    try {
      if (!request.mayRepeat || began - connection.answeredAt > FRESH_FOR_MS) await this.#probe(connection, request);
      answer = await this.#send(connection, request, request.timeoutMs - (performance.now() - began));
    } catch (error) {
      connection.agent.destroy();
      if (error instanceof Unreachable) this.close();
      throw error;
    }
    if (!Buffer.isBuffer(answer.body)) {
      answer.body.once("close", () => connection.agent.destroy());
      return answer;
    }
    connection.answeredAt = performance.now();
    this.#idle.push(connection);
    if (this.#idle.length > IDLE_CONNECTIONS_MAX) this.#idle.shift()?.agent.destroy();
    return this.#interpret(request.path, answer.status, answer.body);
  }

  /** Closes the idle connections. */
  close(): void {
    for (const connection of this.#idle.splice(0)) connection.agent.destroy();
  }

  #newConnection(): Connection {
    const options = { keepAlive: true, maxSockets: 1, timeout: IDLE_MS_MAX };
    const agent = this.#isSecure ? new https.Agent({ ...options, secureContext: this.#tls }) : new http.Agent(options);
    return { agent, answeredAt: Number.NEGATIVE_INFINITY };
  }

  async #probe(connection: Connection, { patienceMs, timeoutMs, signal }: Request): Promise<void> {
    try {
      await this.#send(connection, { ...PROBE, signal }, Math.min(patienceMs, timeoutMs));
    } catch (error) {
      throw error instanceof Unknown ? new Unreachable(error.message) : error; // the request was not sent
    }
  }

  #send({ agent }: Connection, message: Message, withinMs: number): Promise<Answer<Buffer | http.IncomingMessage>> {
    const { method, path, body, headers, signal } = message;
    return new Promise((resolve, reject) => {
      signal?.throwIfAborted();
      const outgoing = (this.#isSecure ? https : http).request({ ...this.#host, agent, method, path, headers });
      let isConnected = false;

      const settle = () => {
        clearTimeout(timer);
        signal?.removeEventListener("abort", onAbort);
      };
      const abandon = (reason: unknown) => {
        settle();
        reject(reason);
        outgoing.destroy();
      };
      const onAbort = () => abandon(signal?.reason);
      const onError = (error: unknown) => {
        const Kind = isConnected ? Unanswered : Unreachable;
        abandon(new Kind(`${this.address}: ${messageOf(error)}`));
      };
      const timer = setTimeout(onError, Math.min(Math.max(1, Math.ceil(withinMs)), TIMER_MS_MAX), "timed out");

      signal?.addEventListener("abort", onAbort);
      outgoing.on("error", onError);
      outgoing.on("socket", (socket) => {
        isConnected = !socket.connecting;
        if (isConnected) return;
        socket.once(this.#isSecure ? "secureConnect" : "connect", () => {
          isConnected = true;
        });
      });
      outgoing.on("response", (response) => {
        const status = response.statusCode ?? 0;
        response.on("error", onError);
        if (status === 200 && headers?.accept === EVENT_STREAM) {
          settle();
          resolve({ status, body: response });
          return;
        }
        const chunks: Buffer[] = [];
        response.on("data", (chunk: Buffer) => chunks.push(chunk));
        response.on("end", () => {
          settle();
          resolve({ status, body: Buffer.concat(chunks) });
        });
      });
      // Without the length, Node sends the body of a DELETE or a GET unframed.
      if (body !== undefined) outgoing.setHeader("content-length", Buffer.byteLength(body));
      outgoing.end(body);
    });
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
