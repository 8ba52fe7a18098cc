// Requests to the node that served the page. Other nodes are other origins, which the page may not ask.

import { parse } from "lossless-json";
import { Store } from "../store";

/** A 64-bit number. It is a `bigint` if a `number` cannot hold it exactly. */
export type Int = number | bigint;

/** Longer than a node waits before it answers that it has no majority. */
const TIMEOUT_MS = 20_000;
const ROOT = new URL("..", location.href);
/** Several clusters may be behind one proxy, each under its own prefix. */
const TOKEN_ITEM = `quorate token ${ROOT.pathname}`;

/** The token of the login. It lasts as long as the tab. */
export const token = new Store(sessionStorage.getItem(TOKEN_ITEM) ?? "");
token.subscribe(() => sessionStorage.setItem(TOKEN_ITEM, token.value));

/** Whether the last request got an answer. */
export const isReachable = new Store(true);
/** Whether the node has refused a request for lack of a valid login. */
export const needsLogin = new Store(false);

/** Why a request was not served. The status is 0 if no answer came, and -1 if it could not be read. */
export class Failure extends Error {
  constructor(
    readonly status: number,
    message: string,
    /** Whether a write may have been done nevertheless. */
    readonly isUnknown = [-1, 0, 502, 504].includes(status),
  ) {
    super(message);
  }

  get isDenied(): boolean {
    return this.status === 403;
  }

  /** Whether the same request would fail again. */
  get isLasting(): boolean {
    return [400, 401, 403, 421].includes(this.status);
  }
}

export function asFailure(error: unknown): Failure {
  return error instanceof Failure ? error : new Failure(-1, String(error));
}

export interface Options {
  json?: unknown;
  signal?: AbortSignal;
  /** A status of failure whose body is an answer nevertheless. */
  despite?: number;
  /** For a request that a node may take longer to answer than others. */
  timeoutMs?: number;
}

/** Sends a request, and returns when its answer begins. `path` has no leading slash. */
export async function open(method: string, path: string, { json, signal, despite }: Options): Promise<Response> {
  const sent = token.value;
  const headers: Record<string, string> = sent ? { authorization: `Bearer ${sent}` } : {};
  const body = json === undefined ? undefined : JSON.stringify(json);
  let response: Response;
  try {
    response = await fetch(new URL(path, ROOT), { method, headers, body, signal, cache: "no-store" });
  } catch {
    if (signal?.reason?.name !== "AbortError") isReachable.set(false);
    throw new Failure(0, "The node does not answer.");
  }
  isReachable.set(true);
  if (response.ok || response.status === despite) return response;
  if (response.status === 401 && sent === token.value) needsLogin.set(true);
  throw new Failure(response.status, await reason(response));
}

export async function text(method: string, path: string, options: Options = {}): Promise<string> {
  const timeout = AbortSignal.timeout(options.timeoutMs ?? TIMEOUT_MS);
  const signal = options.signal ? AbortSignal.any([options.signal, timeout]) : timeout;
  return (await open(method, path, { ...options, signal })).text();
}

export async function request<T>(method: string, path: string, options: Options = {}): Promise<T> {
  return parseExactly(await text(method, path, options));
}

export function get<T>(path: string, signal?: AbortSignal): Promise<T> {
  return request("GET", path, { signal });
}

export function parseExactly<T>(json: string): T {
  const exact = (digits: string) =>
    /^-?\d+$/.test(digits) && !Number.isSafeInteger(+digits) ? BigInt(digits) : +digits;
  return parse(json, null, exact) as T;
}

async function reason(response: Response): Promise<string> {
  const answer = await response.json().catch(() => undefined); // a proxy in between may answer with anything
  const why = typeof answer?.error === "string" ? answer.error : `the answer has the status ${response.status}`;
  return why.replace(/^etcdserver: /, "");
}
