// Starts, signals, awaits and stops an execution. Each of these requests may be repeated, so they outlast a short outage.

import { randomUUID } from "node:crypto";
import { isDeepStrictEqual } from "node:util";
import { ANSWER_WITHIN_MS } from "../endpoint.js";
import { type Answer, isObject, Unknown, Unreachable, writeErrorOf } from "../errors.js";
import type { CallOptions, Nodes, RequestOptions } from "../failover.js";
import { patiently } from "../outage.js";
import type { Workflow } from "./definitions.js";
import { ExecutionFailed } from "./failures.js";
import { type Payloads, PLAIN, type Received } from "./payloads.js";

/** How long one request waits for the end. A node that stands still is noticed then. */
const WAIT_MS = 10_000;
/** The first one is shorter, so that a parked execution is told soon. */
const FIRST_WAIT_MS = 2000;

export interface ResultOptions extends CallOptions {
  /** Hears why the execution is parked. The wait goes on, since a redrive may follow. Default: `console.warn`. */
  onParked?: (reason: string) => void;
}

export interface StartOptions extends CallOptions {
  /** The name of the execution. A second start with this name and this input finds the first. Default: a new one. */
  name?: string;
  labels?: Record<string, string>;
  priority?: number;
}

/** An execution as `/v1` shows it. `input`, `output` and `state` hold JSON. */
export interface Description {
  status: "RUNNING" | "SUCCEEDED" | "FAILED" | "TIMED_OUT" | "ABORTED";
  input: string;
  output?: string;
  error?: string;
  cause?: string;
  build?: string;
  state?: string;
  compensation?: { status: string; reason?: string };
  [member: string]: unknown;
}

/** One execution of a workflow, or of any state machine. */
export class Handle<Result = unknown> {
  readonly workflow: string;
  readonly name: string;
  readonly #nodes: Nodes;
  readonly #payloads: Payloads;
  readonly #path: string;

  constructor(nodes: Nodes, workflow: Workflow | string, name: string) {
    this.workflow = typeof workflow === "string" ? workflow : workflow.name;
    this.name = name;
    this.#nodes = nodes;
    this.#payloads = typeof workflow === "string" ? PLAIN : workflow.payloads;
    // A version or an alias may follow the name of a state machine.
    this.#path = `/v1/executions/${encodeURIComponent(`${this.workflow.split(":")[0]}:${name}`)}`;
  }

  /** See `Client.start`. */
  static async start(
    nodes: Nodes,
    workflow: Workflow | string,
    value: unknown,
    options: StartOptions,
  ): Promise<Handle> {
    const { name = randomUUID(), labels, priority, signal } = options;
    const handle = new Handle(nodes, workflow, name);
    const payloads = handle.#payloads;
    const input = payloads.write(value);
    const path = `/v1/workflows/${encodeURIComponent(handle.workflow)}/executions`;
    const answer = await handle.#ask("POST", path, { body: JSON.stringify({ name, input, labels, priority }), signal });
    if (isObject(answer.body) && answer.body.exception === "ExecutionAlreadyExists") {
      // The name is taken, perhaps by an earlier copy of this request.
      const existing = await handle.describe({ signal });
      if (isDeepStrictEqual(payloads.read(existing.input), payloads.read(input))) return handle;
    }
    bodyOf(answer);
    return handle;
  }

  /** Waits for the end, through any outage. Rejects with `ExecutionFailed`. `signal` ends only the wait. */
  async result({ signal, onParked }: ResultOptions = {}): Promise<Received<Result>> {
    const options = { signal, timeoutMs: WAIT_MS + ANSWER_WITHIN_MS };
    const tell = onParked ?? ((reason) => console.warn(`quorate: ${this.workflow}:${this.name} is parked. ${reason}`));
    let toldReason: string | undefined;
    for (let waitMs = FIRST_WAIT_MS; ; waitMs = WAIT_MS) {
      let described: Description;
      try {
        described = bodyOf(await this.#ask("GET", `${this.#path}?wait=${waitMs / 1000}`, options));
      } catch (error) {
        signal?.throwIfAborted();
        if (error instanceof Unreachable) continue;
        throw error;
      }
      const { status, output = "null", error, cause, compensation } = described;
      if (status === "SUCCEEDED") return this.#payloads.read(output) as Received<Result>;
      if (status !== "RUNNING") throw new ExecutionFailed(status, error, cause);
      const reason = compensation?.status === "PARKED" ? compensation.reason : undefined;
      if (reason && reason !== toldReason) tell(reason);
      toldReason = reason;
    }
  }

  /** Sends a signal, which waits in the execution until it is taken. Of several with one `id`, only the first counts. */
  async signal(name: string, payload?: unknown, { id, signal }: CallOptions & { id?: string } = {}): Promise<void> {
    const body = JSON.stringify({ name, payload: this.#payloads.write(payload), id: id ?? randomUUID() });
    bodyOf(await this.#ask("POST", `${this.#path}/signals`, { body, signal }));
  }

  /** Stops the execution, which then undoes its steps. */
  async stop({ cause, signal }: CallOptions & { cause?: string } = {}): Promise<void> {
    bodyOf(await this.#ask("POST", `${this.#path}/stop`, { body: JSON.stringify({ cause }), signal }));
  }

  /** What the workflow has last given to `ctx.show`, or undefined. */
  async state<State = unknown>(options?: CallOptions): Promise<State | undefined> {
    const { state } = await this.describe(options);
    return state === undefined ? undefined : (this.#payloads.read(state) as State);
  }

  async describe({ signal }: CallOptions = {}): Promise<Description> {
    return bodyOf(await this.#ask("GET", this.#path, { signal }));
  }

  /** Rejects with `Unknown` if any of its attempts may have been done. */
  async #ask(method: string, path: string, options: RequestOptions): Promise<Answer> {
    let unknown: Unknown | undefined;
    const attempt = async () => {
      try {
        const answer = await this.#nodes.request(method, path, { ...options, idempotent: true });
        const error = answer.status === 200 ? undefined : writeErrorOf(answer);
        if (error instanceof Unreachable) throw error;
        return answer;
      } catch (error) {
        if (error instanceof Unknown) unknown = error;
        throw error instanceof Unreachable ? (unknown ?? error) : error;
      }
    };
    return patiently(attempt, options.signal);
  }
}

function bodyOf<Body>(answer: Answer): Body {
  if (answer.status !== 200) throw writeErrorOf(answer);
  return answer.body as Body;
}
