// Exchanges a password for a token, and does so again when a node no longer accepts the token.

import { unlessAborted } from "./clock.js";
import type { Endpoint, Request } from "./endpoint.js";
import { type Answer, asksForLogin, isObject, refusal, Unknown, Unreachable } from "./errors.js";

const LOGIN_PATH = "/v3/auth/authenticate";
/** The answer to a login while the cluster has no users. The text is part of etcd's protocol. */
const NOT_ENABLED = "etcdserver: authentication is not enabled";
/** The least time that a node gets to check a password, and the most. */
const LOGIN_MS_MIN = 2000;
const LOGIN_MS_MAX = 10_000;

/** A user's password and token. A password check is expensive for the node, so concurrent requests share one. */
export class Login {
  readonly #body: string;
  /** What the last login gave: empty if the cluster had no users, and undefined before the first one. */
  #headers: Record<string, string> | undefined;
  /** By node, so that a silent node does not hold up the requests that have moved on. */
  readonly #underWay = new Map<Endpoint, Promise<Answer | undefined>>();

  constructor(user: string, password: string) {
    this.#body = JSON.stringify({ name: user, password });
  }

  /** Asks the node as the user. A wrong password gives the status 401. */
  async ask(endpoint: Endpoint, request: Request): Promise<Answer> {
    const send = () => endpoint.ask({ ...request, headers: { ...this.#headers, ...request.headers } });
    const used = this.#headers;
    if (used) {
      const answer = await send();
      if (!asksForLogin(answer)) return answer;
    }
    if (this.#headers !== used) return send();
    let login = this.#underWay.get(endpoint);
    if (!login) {
      login = this.#logIn(endpoint, request).finally(() => this.#underWay.delete(endpoint));
      this.#underWay.set(endpoint, login);
    }
    const refused = await unlessAborted(login, request.signal);
    return refused ?? send();
  }

  /** Returns the refusal if the credentials are wrong. */
  async #logIn(endpoint: Endpoint, { patienceMs, timeoutMs }: Request): Promise<Answer | undefined> {
    const limits = { patienceMs, timeoutMs: Math.min(Math.max(timeoutMs, LOGIN_MS_MIN), LOGIN_MS_MAX) };
    let answer: Answer;
    try {
      answer = await endpoint.ask({ method: "POST", path: LOGIN_PATH, body: this.#body, mayRepeat: true, ...limits });
    } catch (error) {
      throw error instanceof Unknown ? new Unreachable(error.message) : error; // the caller's request was not sent
    }
    if (answer.status === 200 && isObject(answer.body) && typeof answer.body.token === "string") {
      this.#headers = { authorization: answer.body.token };
    } else if (refusal(answer) === NOT_ENABLED) {
      this.#headers = {};
    } else if ([400, 401, 500].includes(answer.status)) {
      return { status: 401, body: answer.body };
    } else {
      throw new Unreachable(`cannot log in: ${refusal(answer)}`);
    }
    return undefined;
  }
}
