// One connection of HTTP/1.1 to a node, which carries one request at a time.
//
// | what happens                                        | the request                                  |
// |-----------------------------------------------------|----------------------------------------------|
// | the whole response comes                            | has its answer                               |
// | the head of an event stream comes                   | has its answer, whose body is the open rest  |
// | a failure or the timeout, before it is connected    | rejects with `Unreachable`: nothing was sent |
// | a failure or the timeout, after that                | rejects with `Unanswered`                    |
//
// Rejected: the client of `node:http`. Its agent, streams and events took a third of the CPU time of a worker.

import { validateHeaderName, validateHeaderValue } from "node:http";
import * as net from "node:net";
import { Readable } from "node:stream";
import * as tls from "node:tls";
import { type Answer, messageOf, Unanswered, Unreachable } from "./errors.js";
import { ResponseReader } from "./response.js";

/** A request that accepts this media type gets the open response as the body of its answer. */
export const EVENT_STREAM = "text/event-stream";

/** How long an idle socket is kept. */
const IDLE_MS_MAX = 30_000;
const KEEP_ALIVE_AFTER_MS = 1000;
/** A timer that is set for longer fires at once. */
const TIMER_MS_MAX = 2 ** 31 - 1;
const REQUEST_LINE = /^[A-Z-]+ [\x21-\xff]+$/;
/** The headers that say where a body ends, which a caller cannot set. */
const FRAMING = ["content-length", "transfer-encoding"];

/** What is sent. The names of headers are in lower case. */
export interface Message {
  method: string;
  path: string;
  body?: string | Uint8Array;
  headers?: Record<string, string>;
  signal?: AbortSignal;
}

/** Where a node listens. */
export interface Origin {
  /** As the user has written it, for errors. */
  address: string;
  /** For the header `host`. */
  authority: string;
  host: string;
  port: number;
  /** Without it, the connection is plain. */
  tls?: tls.ConnectionOptions;
}

/** The request that is under way. */
interface Call {
  readonly reader: ResponseReader;
  onEnd(): void;
  onError(error: unknown): void;
}

/** It opens a socket when it has none. An idle socket does not keep the process from ending. */
export class Connection {
  readonly #origin: Origin;
  #socket: net.Socket | undefined;
  #isConnected = false;
  #call: Call | undefined;

  constructor(origin: Origin) {
    this.#origin = origin;
  }

  /** Rejects as in the table, with the reason of the message's signal, or with a `TypeError` if HTTP cannot carry it. */
  send(message: Message, withinMs: number): Promise<Answer<Buffer | Readable>> {
    const { method, body, headers, signal } = message;
    return new Promise((resolve, reject) => {
      signal?.throwIfAborted();
      const head = headOf(message, this.#origin.authority);
      const socket = this.#socket ?? this.#connect();
      const parts: Buffer[] = [];
      let status = 0;
      let stream: Readable | undefined;

      const settle = () => {
        clearTimeout(timer);
        signal?.removeEventListener("abort", onAbort);
      };
      const abandon = (reason: unknown) => {
        settle();
        this.close();
        reject(reason);
      };
      const onAbort = () => abandon(signal?.reason);
      const onError = (error: unknown) => {
        const Kind = this.#isConnected ? Unanswered : Unreachable;
        abandon(new Kind(`${this.#origin.address}: ${messageOf(error)}`));
        stream?.push(null);
      };
      const onHead = (answered: number) => {
        status = answered;
        if (status !== 200 || headers?.accept !== EVENT_STREAM) return;
        settle();
        stream = new Readable({ read: () => socket.resume() }).once("close", () => this.close());
        resolve({ status, body: stream });
      };
      const onBody = (part: Buffer) => {
        if (!stream) parts.push(part);
        else if (!stream.push(part)) socket.pause();
      };
      const onEnd = () => {
        settle();
        if (stream) stream.push(null);
        else resolve({ status, body: Buffer.concat(parts) });
      };
      const timer = setTimeout(onError, Math.min(Math.max(1, Math.ceil(withinMs)), TIMER_MS_MAX), "timed out");

      signal?.addEventListener("abort", onAbort);
      this.#call = { reader: new ResponseReader(method, { onHead, onBody }), onEnd, onError };
      socket.ref().cork();
      socket.write(head, "latin1");
      if (body?.length) socket.write(body);
      socket.uncork();
    });
  }

  close(): void {
    this.#socket?.destroy();
    this.#socket = undefined;
    this.#call = undefined;
  }

  #connect(): net.Socket {
    const { host, port, tls: secure } = this.#origin;
    const socket = secure ? tls.connect({ host, port, ...secure }) : net.connect({ host, port });
    // A socket that was closed here may still have events, when the next one is open already.
    const on = <Detail>(event: string, listener: (detail: Detail) => void) =>
      socket.on(event, (detail) => this.#socket === socket && listener(detail));
    on(secure ? "secureConnect" : "connect", () => {
      this.#isConnected = true;
    });
    on<Buffer>("data", (bytes) => this.#onBytes(socket, bytes));
    on("end", () => this.#onEnd());
    on("error", (error) => this.#onError(error));
    on("timeout", () => this.#call ?? this.close());
    socket.setNoDelay().setKeepAlive(true, KEEP_ALIVE_AFTER_MS).setTimeout(IDLE_MS_MAX);
    this.#socket = socket;
    this.#isConnected = false;
    return socket;
  }

  #onBytes(socket: net.Socket, bytes: Buffer): void {
    const call = this.#call;
    if (!call) {
      this.close(); // they would be taken for the answer to the next request
      return;
    }
    try {
      if (!call.reader.read(bytes)) return;
    } catch (error) {
      this.#onError(error);
      return;
    }
    this.#call = undefined;
    // A node may refuse a request before it has read all of it.
    if (call.reader.keepsAlive && !socket.writableLength) socket.unref();
    else this.close();
    call.onEnd();
  }

  #onEnd(): void {
    const call = this.#call;
    this.close();
    if (call?.reader.endsWithConnection) call.onEnd();
    else call?.onError("the connection was closed");
  }

  #onError(error: unknown): void {
    const call = this.#call;
    this.close();
    call?.onError(error);
  }
}

/** Throws a `TypeError` for what would change the meaning of the request, such as a line break. */
function headOf({ method, path, body, headers = {} }: Message, authority: string): string {
  const line = `${method} ${path}`;
  if (!REQUEST_LINE.test(line)) throw new TypeError(`${JSON.stringify(line)} is no method with an escaped path`);
  let head = `${line} HTTP/1.1\r\n`;
  if (headers.host === undefined) head += `host: ${authority}\r\n`;
  for (const [name, value] of Object.entries(headers)) {
    validateHeaderName(name);
    validateHeaderValue(name, value);
    if (!FRAMING.includes(name)) head += `${name}: ${value}\r\n`;
  }
  if (body !== undefined || method !== "GET") head += `content-length: ${Buffer.byteLength(body ?? "")}\r\n`;
  return `${head}\r\n`;
}
