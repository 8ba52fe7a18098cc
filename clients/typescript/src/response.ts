// Reads one response of HTTP/1.1, in whatever pieces its bytes come.
//
// | the head has                                      | the body ends                |
// |---------------------------------------------------|------------------------------|
// | the status 1xx                                    | at once, and a head follows  |
// | the status 204 or 304, or it answers a `HEAD`     | at once                      |
// | `transfer-encoding: chunked`                      | after the empty chunk        |
// | `content-length`                                  | after so many bytes          |
// | none of these                                     | with the connection          |
//
// Source: RFC 9112, section 6.3.

/** The limit of a head, and of a line between chunks. */
const TEXT_BYTES_MAX = 64 << 10;
const UNTIL_CLOSE = Number.POSITIVE_INFINITY;
const NO_BYTES = Buffer.alloc(0);

const STATUS_LINE = /^HTTP\/1\.([01]) ([1-9]\d\d)\b/;
const CONTENT_LENGTH = /\r\ncontent-length:([^\r]*)/i;
const CHUNKED = /\r\ntransfer-encoding:[^\r]*\bchunked\b/i;
const CLOSE = /\r\nconnection:[^\r]*\bclose\b/i;
const DECIMAL = /^\s*\d{1,15}\s*$/;
const CHUNK_SIZE = /^[\da-f]{1,12}(?=\s*(;|$))/i;

/** Hears of the parts of a response. */
export interface ResponseListener {
  onHead(status: number): void;
  onBody(part: Buffer): void;
}

type Expected = "head" | "body" | "chunk size" | "chunk" | "chunk end" | "trailer" | "nothing";

export class ResponseReader {
  readonly #method: string;
  readonly #listener: ResponseListener;
  #expected: Expected = "head";
  /** Of the body or the chunk. */
  #leftBytes = 0;
  #unread: Buffer = NO_BYTES;
  #keepsAlive = false;

  /** `method` is that of the request. */
  constructor(method: string, listener: ResponseListener) {
    this.#method = method;
    this.#listener = listener;
  }

  /** Whether the connection may carry another request after this response. */
  get keepsAlive(): boolean {
    return this.#keepsAlive && !this.#unread.length && !this.endsWithConnection;
  }

  /** Whether the response is whole if the connection ends now. */
  get endsWithConnection(): boolean {
    return this.#leftBytes === UNTIL_CLOSE;
  }

  /** Returns whether the response is whole. Throws if the bytes are no HTTP. */
  read(bytes: Buffer): boolean {
    this.#unread = this.#unread.length ? Buffer.concat([this.#unread, bytes]) : bytes;
    while (this.#unread.length && this.#expected !== "nothing") {
      if (this.#expected === "body" || this.#expected === "chunk") {
        this.#readBody();
        continue;
      }
      const text = this.#takeUpTo(this.#expected === "head" ? "\r\n\r\n" : "\r\n");
      if (text === undefined) break;
      this.#expected = this.#expected === "head" ? this.#onHead(text) : this.#onLine(text);
    }
    return this.#expected === "nothing";
  }

  #readBody(): void {
    const part = this.#unread.subarray(0, this.#leftBytes);
    this.#unread = this.#unread.subarray(part.length);
    this.#leftBytes -= part.length;
    if (!this.#leftBytes) this.#expected = this.#expected === "chunk" ? "chunk end" : "nothing";
    this.#listener.onBody(part);
  }

  #takeUpTo(delimiter: string): string | undefined {
    const end = this.#unread.indexOf(delimiter);
    if ((end < 0 ? this.#unread.length : end) > TEXT_BYTES_MAX) throw this.#malformed();
    if (end < 0) return undefined;
    const text = this.#unread.toString("latin1", 0, end);
    this.#unread = this.#unread.subarray(end + delimiter.length);
    return text;
  }

  #onHead(head: string): Expected {
    const statusLine = STATUS_LINE.exec(head);
    const length = CONTENT_LENGTH.exec(head)?.[1];
    if (!statusLine || (length !== undefined && !DECIMAL.test(length))) throw this.#malformed();
    const status = Number(statusLine[2]);
    if (status < 200) return "head";
    this.#keepsAlive = statusLine[1] === "1" && !CLOSE.test(head);
    this.#listener.onHead(status);
    if (status === 204 || status === 304 || this.#method === "HEAD") return "nothing";
    if (CHUNKED.test(head)) return "chunk size";
    this.#leftBytes = length === undefined ? UNTIL_CLOSE : Number(length);
    return this.#leftBytes ? "body" : "nothing";
  }

  #onLine(line: string): Expected {
    if (this.#expected === "trailer") return line ? "trailer" : "nothing";
    if (this.#expected === "chunk end") {
      if (line) throw this.#malformed();
      return "chunk size";
    }
    const size = CHUNK_SIZE.exec(line);
    if (!size) throw this.#malformed();
    this.#leftBytes = Number.parseInt(size[0], 16);
    return this.#leftBytes ? "chunk" : "trailer";
  }

  #malformed(): Error {
    return new Error(`the answer is no HTTP/1.1: its ${this.#expected} is malformed`);
  }
}
