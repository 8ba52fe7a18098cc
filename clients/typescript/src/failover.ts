// Requests to a cluster: which node is asked, and when another one may be asked the same.
//
// When a node falls silent with a request, nobody knows whether it was done, or will be when the node wakes. Then an
// older write would undo a newer one. So it depends on the request what becomes of it:
//
// | the request                                         | the next node                                          |
// |-----------------------------------------------------|--------------------------------------------------------|
// | reads, is about a lock or a lease, or is a worker's | is asked the same: twice does no harm                  |
// | writes keys                                         | gets the same operation id: the cluster does it once   |
// | is anything else                                    | is not asked: `Unknown` says so                        |
//
// The request itself may be what killed its node. So it is repeated once at most, unless it is about a lock or a lease.
// Nodes that were dead before never get the request, and do not count.

import { randomUUID } from "node:crypto";
import { ANSWER_WITHIN_MS, type Endpoint, type Message, type Request } from "./endpoint.js";
import { type Answer, errorOf, isBusy, refusal, Unanswered, Unknown, Unreachable, writeErrorOf } from "./errors.js";
import type { Login } from "./login.js";

/** The request of workers. */
export const EXCHANGE_PATH = "/v1/tasks/exchange";

/** How long a node may take to say that it is there while there are others to ask. */
const ALIVE_WITHIN_MS = 2000;
/** The header that has the operation id of a write, by where the path begins. */
const OPERATION_ID = [
  ["/v1/kv/", "idempotency-key"],
  ["/v1/txn", "idempotency-key"],
  ["/v3/kv/put", "grpc-metadata-quorate-operation-id"],
  ["/v3/kv/deleterange", "grpc-metadata-quorate-operation-id"],
  ["/v3/kv/txn", "grpc-metadata-quorate-operation-id"],
] as const;
/** How a write may be refused for its id alone: some kinds of keyspace remember none, and there may be too many. */
const REFUSES_IDS = [400, 409, 429];
/** Refusals that come before the id is looked up, and so do not say what another node did with it. */
const REFUSES_EARLY = [401, 403, 507];
/** These go to every node if need be: their holder depends on them, and a node may die while they merely wait. */
const LOCKS_AND_LEASES = ["/v1/locks/", "/v3/lease/", "/v3/lock/"];
/** What may be done twice, though its method is none that reads. */
const HARMLESS = ["/v3/kv/range", "/v3/election/leader", EXCHANGE_PATH, ...LOCKS_AND_LEASES];
/** How many nodes may die or fall silent with any other request. */
const VICTIMS_MAX = 2;

/** What every call takes. */
export interface CallOptions {
  /** Ends the call, which rejects with the signal's reason. A write that is aborted may still be done. */
  signal?: AbortSignal;
}

/** The parts of a request beside its method and path. */
export interface RequestOptions extends CallOptions {
  body?: string | Uint8Array;
  headers?: Record<string, string>;
  /** How long each node may take. Default: 5,000. */
  timeoutMs?: number;
  /** Says that it does no harm if the request is done twice. So the next node is asked when one falls silent. */
  idempotent?: boolean;
}

/** The nodes of a cluster. The first one that answers is asked, and stays the first as long as it does. */
export class Nodes {
  readonly #endpoints: readonly Endpoint[];
  readonly #login: Login | undefined;
  #inOrder: readonly Endpoint[];

  constructor(endpoints: readonly Endpoint[], login: Login | undefined) {
    this.#endpoints = endpoints;
    this.#inOrder = endpoints;
    this.#login = login;
  }

  /** All nodes, in the order in which the next request tries them. */
  get inOrder(): readonly Endpoint[] {
    return this.#inOrder;
  }

  /** What the first node answers which can. Rejects with `Unreachable` if none does: `Unknown` if it may be done. */
  async request(method: string, path: string, options: RequestOptions = {}): Promise<Answer> {
    const { body, signal, timeoutMs = ANSWER_WITHIN_MS } = options;
    const named = Object.entries(options.headers ?? {});
    const headers = Object.fromEntries(named.map(([name, value]) => [name.toLowerCase(), value]));
    const message = { method: method.toUpperCase(), path, body, headers, signal, timeoutMs };

    const isRead = message.method === "GET" || message.method === "HEAD";
    const idHeader = OPERATION_ID.find(([begin]) => path.startsWith(begin))?.[1];
    const hasId = idHeader !== undefined && idHeader in headers;
    if (isRead || hasId || idHeader === undefined) {
      const mayRepeat = options.idempotent || isRead || hasId || HARMLESS.some((begin) => path.startsWith(begin));
      const { answer } = await this.#askInTurn({ ...message, mayRepeat });
      return answer;
    }

    const withId = { ...headers, [idHeader]: randomUUID() };
    const { answer, isUnknown } = await this.#askInTurn({ ...message, headers: withId, mayRepeat: true });
    const saysNothing = REFUSES_IDS.includes(answer.status) || (isUnknown && REFUSES_EARLY.includes(answer.status));
    if (!saysNothing) return answer;
    if (isUnknown) {
      throw new Unknown(`a node fell silent with the request, and another one refused it: ${refusal(answer)}`);
    }
    const withoutId = await this.#askInTurn({ ...message, mayRepeat: false });
    return withoutId.answer;
  }

  /** The body of the answer to a request that has to succeed. */
  async call<Body>(method: string, path: string, options?: RequestOptions): Promise<Body> {
    const answer = await this.request(method, path, options);
    if (answer.status !== 200) throw method === "GET" ? errorOf(answer) : writeErrorOf(answer);
    return answer.body as Body;
  }

  /** What one node answers, after a login if that is needed. */
  askNode(endpoint: Endpoint, request: Request): Promise<Answer> {
    return this.#login ? this.#login.ask(endpoint, request) : endpoint.ask(request);
  }

  /** What the first node answers, and whether another one fell silent with the request before. */
  async #askInTurn(
    request: Message & { timeoutMs: number; mayRepeat: boolean },
  ): Promise<{ answer: Answer; isUnknown: boolean }> {
    const endpoints = this.#inOrder;
    const why: string[] = [];
    let busy: Answer | undefined;
    let isUnknown = false;
    let victims = 0;
    for (const endpoint of endpoints) {
      const patienceMs = endpoint === endpoints.at(-1) ? ANSWER_WITHIN_MS : ALIVE_WITHIN_MS;
      let answer: Answer;
      try {
        answer = await this.askNode(endpoint, { ...request, patienceMs });
      } catch (error) {
        request.signal?.throwIfAborted(); // its reason may be an `Unreachable` of another request
        if (!(error instanceof Unreachable)) throw error;
        why.push(error.message);
        isUnknown ||= error instanceof Unknown;
        if (error instanceof Unanswered && !LOCKS_AND_LEASES.some((begin) => request.path.startsWith(begin))) victims++;
        if ((isUnknown && !request.mayRepeat) || victims === VICTIMS_MAX) break;
        continue;
      }
      if (isBusy(answer)) {
        busy = answer;
        continue;
      }
      // Only a node that answers becomes the first: so requests never push each other back to one that does not.
      this.#prefer(endpoint);
      return { answer, isUnknown };
    }
    if (isUnknown) throw new Unknown(`no answer, and it is not known whether it was done: ${why.join("; ")}`);
    if (busy) return { answer: busy, isUnknown };
    throw new Unreachable(`no node answers: ${why.join("; ")}`);
  }

  #prefer(endpoint: Endpoint): void {
    if (endpoint === this.#inOrder[0]) return;
    const at = this.#endpoints.indexOf(endpoint);
    this.#inOrder = [...this.#endpoints.slice(at), ...this.#endpoints.slice(0, at)];
  }
}
