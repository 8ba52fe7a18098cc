// One request of a worker, which reports on tasks and claims the next ones. It waits out what passes by itself.
//
// | the cluster                              | the exchange                                              |
// |------------------------------------------|-----------------------------------------------------------|
// | does not answer, or cannot say           | has the receipt `unknown` for each report, and no tasks   |
// | has nothing that the worker asks for yet | has no tasks, after a pause                               |
// | refuses                                  | rejects with `Refused`                                    |

import { pause } from "./clock.js";
import { ANSWER_WITHIN_MS } from "./endpoint.js";
import { errorOf, isObject, refusal, Unreachable } from "./errors.js";
import { EXCHANGE_PATH, type Nodes } from "./failover.js";

/** The pause after a request without an answer. */
export const OUTAGE_PAUSE_MS = 250;
/** How long a node holds a request without reports. A stop waits for that request, so that no task is left with it. */
const POLL_WAIT_MS = 2000;
/** The pause after a node has said that none of the activities exists. */
const ABSENCE_PAUSE_MS = 1000;
/** How much of the names of missing activities is told. */
const NAMES_CHARS_MAX = 500;

/** What all kinds of task have. */
export interface Assignment {
  taskToken: string;
  /** It was claimed before, and may be what killed that worker. */
  redelivered: boolean;
}

/** `decided` says that the report's decision counts too, and `gone` that the task is over. */
export type LastReceipt = "accepted" | "decided" | "gone";
/** `unknown` says that the report has to be sent again. */
export type Receipt = LastReceipt | "unknown";

/** The members of a request that say which tasks it asks for, such as `activities`. */
export interface Wanted {
  readonly activities?: readonly string[];
  /** Each is `WORKFLOW/BUILD`. */
  readonly builds?: readonly string[];
  readonly [member: string]: unknown;
}

export interface Exchanged<Task> {
  /** One for each report, in their order. */
  receipts: Receipt[];
  tasks: Task[];
  /** The indexes of the activities that do not exist. */
  missing?: number[];
}

/** Sends the requests of one worker. */
export class Exchange<Task extends Assignment> {
  readonly #nodes: Nodes;
  readonly #role: { readonly wanted: Wanted };
  readonly #workerName: string;
  readonly #warn: (message: string) => void;
  #isOutageTold = false;
  #isAbsenceTold = false;

  constructor(nodes: Nodes, role: { readonly wanted: Wanted }, workerName: string, warn: (message: string) => void) {
    this.#nodes = nodes;
    this.#role = role;
    this.#workerName = workerName;
    this.#warn = warn;
  }

  /** Sends reports, each as JSON, and asks for up to `tasksMax` tasks. Without reports, it waits for tasks. */
  async send(reports: readonly string[], tasksMax: number, only?: { decisionsOnly: true }): Promise<Exchanged<Task>> {
    try {
      const exchanged = await this.#ask(reports, tasksMax, { ...this.#role.wanted, ...only });
      this.#isOutageTold = false;
      return exchanged;
    } catch (error) {
      if (!(error instanceof Unreachable)) throw error;
      if (!this.#isOutageTold) this.#warn(`${error.message}. Trying again`);
      this.#isOutageTold = true;
      if (!reports.length) await pause(OUTAGE_PAUSE_MS);
      return { receipts: reports.map(() => "unknown"), tasks: [] };
    }
  }

  async #ask(reports: readonly string[], tasksMax: number, wanted: Wanted): Promise<Exchanged<Task>> {
    const waitMs = reports.length ? 0 : POLL_WAIT_MS;
    const { activities = [], builds } = wanted;
    // Reports alone need no right, so they arrive also after a refusal. But a decision counts only beside its build.
    const wish = tasksMax ? { ...wanted, waitMillis: waitMs, workerName: this.#workerName } : { builds };
    const body = `{"reports":[${reports.join(",")}],${JSON.stringify({ maxTasks: tasksMax, ...wish }).slice(1)}`;
    const answer = await this.#nodes.request("POST", EXCHANGE_PATH, { body, timeoutMs: ANSWER_WITHIN_MS + waitMs });
    if (answer.status === 404 && !reports.length && isAbsence(answer.body)) {
      this.#tellMissing(activities.length ? activities.join(", ") : refusal(answer));
      await pause(ABSENCE_PAUSE_MS);
      return { receipts: [], tasks: [] };
    }
    if (answer.status !== 200 && answer.status < 500) throw errorOf(answer);
    if (answer.status !== 200 || !isExchanged<Task>(answer.body)) throw new Unreachable(refusal(answer));
    const { missing = [] } = answer.body;
    if (missing.length) this.#tellMissing(missing.map((at) => activities[at]).join(", "));
    return answer.body;
  }

  #tellMissing(names: string): void {
    if (!this.#isAbsenceTold) this.#warn(`waiting for what does not exist yet: ${names.slice(0, NAMES_CHARS_MAX)}`);
    this.#isAbsenceTold = true;
  }
}

/** A node that lacks the route answers 404, too, but names no exception of Step Functions. */
function isAbsence(body: unknown): boolean {
  return isObject(body) && typeof body.exception === "string" && body.exception.endsWith("DoesNotExist");
}

function isExchanged<Task>(body: unknown): body is Exchanged<Task> {
  return isObject(body) && Array.isArray(body.receipts) && Array.isArray(body.tasks);
}
