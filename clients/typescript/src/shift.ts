// A worker while it runs: claims, heartbeats, receipts and the stop. What a task is, and how it is done, says its `Role`.
//
// A shift has one poll, which waits for tasks, and up to two requests with reports, which never wait. Long steps must
// not hold up the timers and signals of workflows, so a role with decisions has a second poll, with a room of its own.
//
// | event                                    | action                                                               |
// |------------------------------------------|----------------------------------------------------------------------|
// | there is room, and no poll               | poll for as many tasks as there is room for                          |
// | the worker is full, and no second poll   | poll only for decisions, if the role has them                        |
// | a task arrives                           | perform it; if it is redelivered, after a heartbeat was accepted     |
// | a task has run for 100 ms, and regularly | send a heartbeat; the first one confirms the claim                   |
// | a task has its final report              | send that, and ask for a task in its place                           |
// | the receipt of a heartbeat is `gone`     | abort the task; it keeps its room until it returns                   |
// | an aborted task does not return          | take its room back after a while, if the role says so                |
// | a receipt is `unknown`                   | report again                                                         |
// | a request with reports is overdue        | keep waiting for it, and send all heartbeats through the `Standby`   |
// | a stop, or a refusal                     | ask for no more tasks, and end when all are reported                 |
//
// No report waits for a timer. Those of one turn of the event loop share a request, so requests grow with the load.

import { hostname } from "node:os";
import {
  type Assignment,
  Exchange,
  type Exchanged,
  type LastReceipt,
  OUTAGE_PAUSE_MS,
  type Receipt,
  type Wanted,
} from "./exchange.js";
import type { Nodes } from "./failover.js";
import { Standby } from "./standby.js";

/** When a task gets its first heartbeat. A task that ends sooner needs none. */
const CONFIRM_AFTER_MS = 100;
/** How much earlier a heartbeat is sent, to share a request. */
const EARLY_MS_MAX = 50;
/** How many requests with reports may be under way, and when one is overdue. */
const REQUESTS_MAX = 2;
const OVERDUE_AFTER_MS = 500;
/** The limits of a node on one request. */
const TASKS_MAX = 64;
const REPORTS_MAX = 256;
const NAME_CHARS_MAX = 80;
/** Reports share a request of up to so many bytes. A longer one goes alone, and fits into the 2 MiB that a node takes. */
const REQUEST_BYTES_MAX = 512 << 10;
/** How many aborted tasks may run on without a room. */
const ABANDONED_MAX = 1000;
const NEVER = Number.POSITIVE_INFINITY;

/** A kind of worker. `Task` is a member of an answer's `tasks`, and `Report` has the members beside `taskToken`. */
export interface Role<Task extends Assignment, Report extends object> {
  /** It is read for each request. */
  readonly wanted: Wanted;
  /** How many decisions it takes beyond `concurrency` while the worker is full. Default: none. */
  readonly extraDecisionsMax?: number;
  /** How long an aborted task keeps its room. Default: until it returns. */
  readonly abandonAfterMs?: number;
  /** Does a task, and returns its final report. A rejection is a bug: it stops the shift, and the task times out. */
  perform(task: Task, claim: Claim): Promise<Report>;
  /**
   * Called once for each report of `perform`, before the tasks that came with the receipt begin. Another request may
   * bring tasks sooner. `gone` does not prove that the report was ignored: an earlier copy of it may have arrived.
   */
  onReceipt?(task: Task, report: Report, receipt: LastReceipt): void;
}

/** The shift's hold on a task. */
export interface Claim {
  /** Aborted when the task has timed out or was stopped. Its report is not sent then, and its receipt is `gone`. */
  readonly signal: AbortSignal;
}

export interface WorkerOptions {
  /** How many tasks it does at once. Default: 1. */
  concurrency?: number;
  /** How often it tells the cluster that a task still runs, and so learns of a cancellation. Default: 500. */
  heartbeatMs?: number;
  /** Shown in histories. Default: the machine's name and the id of this process. */
  name?: string;
  /** Hears of the start, of outages, of missing activities, and of what functions throw. Default: `console.warn`. */
  warn?: (message: string) => void;
}

type Stage<Report> =
  | { is: "confirming" }
  | { is: "running"; claim: AbortController }
  | { is: "cancelled"; timer: NodeJS.Timeout | undefined }
  | { is: "returned"; report: Report; json: string };

/** A task that the worker has. */
interface Open<Task, Report> {
  readonly task: Task;
  stage: Stage<Report>;
  /** When to report on it; never while a report is under way, and after it was cancelled. */
  dueAt: number;
}

/** A report that is under way. */
interface Sent<Task, Report> {
  open: Open<Task, Report>;
  json: string;
  isFinal: boolean;
}

/** The options with their defaults. Throws a `RangeError` for one that is out of range. */
export function withDefaults(options: WorkerOptions): Required<WorkerOptions> {
  const { concurrency = 1, heartbeatMs = 500, warn = (message) => console.warn(`quorate: ${message}`) } = options;
  if (!Number.isInteger(concurrency) || concurrency < 1 || !(heartbeatMs > 0 && heartbeatMs < 2 ** 31)) {
    throw new RangeError("`concurrency` is a whole number from 1 on, and `heartbeatMs` a time above 0");
  }
  const name = options.name || `${hostname().slice(0, 64)}-${process.pid}`;
  return { concurrency, heartbeatMs, name: name.slice(0, NAME_CHARS_MAX).toWellFormed(), warn };
}

/** Does the tasks of a role. It runs once. */
export class Shift<Task extends Assignment, Report extends object> {
  readonly #nodes: Nodes;
  readonly #role: Role<Task, Report>;
  readonly #options: Required<WorkerOptions>;
  readonly #exchange: Exchange<Task>;
  readonly #standby: Standby;
  /** By their tokens. */
  readonly #open = new Map<string, Open<Task, Report>>();
  /** When each request with reports that is under way is overdue, or is so again. */
  readonly #requests = new Set<{ overdueAt: number }>();
  readonly #abandoned = new Set<Open<Task, Report>>();
  /** The open tasks that the second poll has brought. They take none of the room of `concurrency`. */
  readonly #extra = new Set<Open<Task, Report>>();
  #isPolling = false;
  #isPollingDecisions = false;
  /** How many tasks the requests under way ask for, and how many final reports they carry, whose room is free. */
  #askedCount = 0;
  #endingCount = 0;
  #isStopping = false;
  #failure: { error: unknown } | undefined;
  /** Ends the sleep of `run`. */
  #wake: (() => void) | undefined;
  #alarm: { timer: NodeJS.Timeout; at: number } | undefined;

  constructor(nodes: Nodes, role: Role<Task, Report>, options: WorkerOptions) {
    this.#nodes = nodes;
    this.#role = role;
    this.#options = withDefaults(options);
    this.#exchange = new Exchange(nodes, role, this.#options.name, this.#options.warn);
    this.#standby = new Standby(nodes);
  }

  /** Does tasks until `stop`, or until `signal` is aborted. Rejects with a refusal, after the tasks that had begun. */
  async run(signal?: AbortSignal): Promise<void> {
    const stop = () => this.stop();
    if (signal?.aborted) stop();
    signal?.addEventListener("abort", stop);
    while (!this.#isStopping || this.#open.size || this.#requests.size || this.#isPolling || this.#isPollingDecisions) {
      while (this.#nextReportAt() <= performance.now()) void this.#report();
      if (!this.#isPolling && this.#room()) void this.#poll();
      if (!this.#isPollingDecisions && this.#extraRoom()) void this.#pollDecisions();
      if (this.#overdueAt() <= performance.now()) this.#standBy();
      await this.#sleepUntil(Math.min(this.#nextReportAt(), this.#overdueAt()));
    }
    signal?.removeEventListener("abort", stop);
    clearTimeout(this.#alarm?.timer);
    this.#standby.close();
    if (this.#failure) throw this.#failure.error;
  }

  /** Makes `run` take no more tasks, finish and report those that it has, and return. */
  stop(): void {
    this.#isStopping = true;
    this.#changed();
  }

  /** How many tasks the next request may ask for. */
  #room(): number {
    const free = this.#options.concurrency - this.#busyCount() - this.#askedCount;
    return this.#isStopping ? 0 : Math.max(0, Math.min(free, TASKS_MAX));
  }

  /** How many decisions the second poll may ask for. While there is room, decisions come with reports, which saves a commit. */
  #extraRoom(): number {
    if (this.#isStopping || this.#busyCount() < this.#options.concurrency) return 0;
    return (this.#role.extraDecisionsMax ?? 0) - this.#extra.size;
  }

  /** How many tasks count against `concurrency`. */
  #busyCount(): number {
    return this.#open.size - this.#extra.size - this.#endingCount;
  }

  #nextReportAt(): number {
    if (this.#requests.size >= REQUESTS_MAX) return NEVER;
    let first = NEVER;
    for (const open of this.#open.values()) first = Math.min(first, open.dueAt);
    return first;
  }

  #overdueAt(): number {
    if (this.#nodes.inOrder.length === 1) return NEVER;
    let first = NEVER;
    for (const request of this.#requests) first = Math.min(first, request.overdueAt);
    return first;
  }

  async #poll(): Promise<void> {
    this.#isPolling = true;
    await this.#send([]);
    this.#isPolling = false;
    this.#changed();
  }

  async #pollDecisions(): Promise<void> {
    this.#isPollingDecisions = true;
    try {
      const { tasks } = await this.#exchange.send([], this.#extraRoom(), { decisionsOnly: true });
      for (const task of tasks) this.#onTask(task, "extra");
    } catch (error) {
      this.#fail(error);
    }
    this.#isPollingDecisions = false;
    this.#changed();
  }

  async #report(): Promise<void> {
    const request = { overdueAt: performance.now() + OVERDUE_AFTER_MS };
    this.#requests.add(request);
    await this.#send(this.#takeDue());
    this.#requests.delete(request);
    this.#changed();
  }

  /** The reports of the next request, the longest due first. */
  #takeDue(): Sent<Task, Report>[] {
    const until = performance.now() + Math.min(EARLY_MS_MAX, this.#options.heartbeatMs / 2);
    const due = [...this.#open.values()].filter((open) => open.dueAt <= until);
    due.sort((one, other) => one.dueAt - other.dueAt);
    const reports: Sent<Task, Report>[] = [];
    let bytes = 0;
    for (const open of due) {
      const json = open.stage.is === "returned" ? open.stage.json : heartbeatOf(open.task);
      bytes += Buffer.byteLength(json);
      if (reports.length === REPORTS_MAX || (reports.length && bytes > REQUEST_BYTES_MAX)) break;
      reports.push({ open, json, isFinal: open.stage.is === "returned" });
      open.dueAt = NEVER;
    }
    return reports;
  }

  async #send(reports: Sent<Task, Report>[]): Promise<void> {
    const finalCount = reports.filter((sent) => sent.isFinal && !this.#extra.has(sent.open)).length;
    this.#endingCount += finalCount;
    const tasksMax = this.#room();
    this.#askedCount += tasksMax;
    const texts = reports.map((sent) => sent.json);
    let exchanged: Exchanged<Task>;
    try {
      exchanged = await this.#exchange.send(texts, tasksMax);
    } catch (error) {
      this.#fail(error);
      // If the request asked for tasks, that may be what was refused. And a task that runs is not disturbed.
      const mayRepeat = ({ open, isFinal }: Sent<Task, Report>) =>
        tasksMax > 0 || (!isFinal && open.stage.is !== "confirming");
      exchanged = { receipts: reports.map((sent) => (mayRepeat(sent) ? "unknown" : "gone")), tasks: [] };
    }
    this.#askedCount -= tasksMax;
    this.#endingCount -= finalCount;
    for (const [at, sent] of reports.entries()) this.#onReceipt(sent, exchanged.receipts[at]);
    for (const task of exchanged.tasks) this.#onTask(task, "ordinary");
  }

  /** Keeps all tasks alive while a request is overdue, also those whose reports wait for their turn. */
  #standBy(): void {
    const againAt = performance.now() + Math.max(this.#options.heartbeatMs, OVERDUE_AFTER_MS);
    for (const request of this.#requests) request.overdueAt = againAt;
    const alive = [...this.#open.values()].filter((open) => open.stage.is !== "cancelled");
    const heartbeats = alive.map((open) => heartbeatOf(open.task));
    const bodies: string[] = [];
    while (heartbeats.length) bodies.push(`{"reports":[${heartbeats.splice(0, REPORTS_MAX).join(",")}]}`);
    void this.#standby.send(bodies);
  }

  #onReceipt({ open, isFinal }: Sent<Task, Report>, receipt: Receipt | undefined): void {
    if (this.#open.get(open.task.taskToken) !== open) return; // its `perform` has rejected
    const { stage } = open;
    const now = performance.now();
    if (receipt !== "accepted" && receipt !== "decided" && receipt !== "gone") {
      open.dueAt = now + OUTAGE_PAUSE_MS;
    } else if (receipt === "accepted" && !isFinal) {
      open.dueAt = stage.is === "returned" ? now : now + this.#options.heartbeatMs;
      if (stage.is === "confirming") void this.#perform(open);
    } else if (stage.is === "running") {
      const afterMs = this.#role.abandonAfterMs;
      const timer = afterMs === undefined ? undefined : setTimeout(() => this.#abandon(open), afterMs);
      open.stage = { is: "cancelled", timer };
      stage.claim.abort(new DOMException("the task has timed out or was stopped", "AbortError"));
    } else {
      this.#close(open);
      if (stage.is === "returned") this.#tellReceipt(open.task, stage.report, receipt);
    }
  }

  #abandon(open: Open<Task, Report>): void {
    if (this.#abandoned.size >= ABANDONED_MAX) return;
    this.#options.warn("a function ignores that its `task.signal` is aborted, so another task takes its room");
    this.#abandoned.add(open);
    this.#close(open);
    this.#changed();
  }

  #close(open: Open<Task, Report>): void {
    this.#open.delete(open.task.taskToken);
    this.#extra.delete(open);
  }

  #onTask(task: Task, room: "ordinary" | "extra"): void {
    // After an outage, a task may come to the worker that has it. Its next report confirms that claim, too.
    if (this.#open.has(task.taskToken)) return;
    const open: Open<Task, Report> = { task, stage: { is: "confirming" }, dueAt: performance.now() };
    this.#open.set(task.taskToken, open);
    if (room === "extra") this.#extra.add(open);
    // A task that comes again may be what killed its first worker. Once it is confirmed, its timeouts count.
    if (task.redelivered) return;
    open.dueAt += CONFIRM_AFTER_MS;
    void this.#perform(open);
  }

  async #perform(open: Open<Task, Report>): Promise<void> {
    const claim = new AbortController();
    open.stage = { is: "running", claim };
    try {
      this.#onReturned(open, await this.#role.perform(open.task, claim));
    } catch (error) {
      this.#close(open);
      this.#fail(error);
    }
    this.#changed();
  }

  #onReturned(open: Open<Task, Report>, report: Report): void {
    if (open.stage.is === "cancelled") {
      clearTimeout(open.stage.timer);
      this.#abandoned.delete(open);
      this.#close(open);
      this.#tellReceipt(open.task, report, "gone");
      return;
    }
    open.stage = { is: "returned", report, json: JSON.stringify({ taskToken: open.task.taskToken, ...report }) };
    if (open.dueAt !== NEVER) open.dueAt = performance.now();
  }

  #tellReceipt(task: Task, report: Report, receipt: LastReceipt): void {
    try {
      this.#role.onReceipt?.(task, report, receipt);
    } catch (error) {
      this.#fail(error);
    }
  }

  #fail(error: unknown): void {
    this.#failure ??= { error };
    this.stop();
  }

  /** Has `run` look again at the end of this turn of the event loop, when all that is ready has returned. */
  #changed(): void {
    if (this.#wake) setImmediate(this.#wake);
    this.#wake = undefined;
  }

  /** An alarm that rings too early does no harm, so most turns set no timer. */
  #sleepUntil(at: number): Promise<void> {
    if (at < (this.#alarm?.at ?? NEVER)) {
      clearTimeout(this.#alarm?.timer);
      const ring = () => {
        this.#alarm = undefined;
        this.#changed();
      };
      this.#alarm = { at, timer: setTimeout(ring, Math.max(1, Math.ceil(at - performance.now()))) };
    }
    return new Promise((resolve) => {
      this.#wake = resolve;
    });
  }
}

function heartbeatOf({ taskToken }: Assignment): string {
  return JSON.stringify({ taskToken });
}
