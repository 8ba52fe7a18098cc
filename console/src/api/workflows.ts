// State machines, executions, activities, and commits in doubt. Members have the names of the Step Functions API, and dates are seconds.

import type { Load } from "../poll";
import { asFailure, Failure, get, request } from "./http";
import type * as api from "./schema";
import { account } from "./user";

export type Mark = "active" | "parked" | "compensated" | "failed" | "aborted" | "succeeded";
export type Counts = Record<string, number>;

export type Summary = api.ExecutionSummary;

export interface Outcome {
  input?: string;
  output?: string;
  error?: string;
  cause?: string;
}

export type Execution = api.Execution;

export interface Machine {
  stateMachineArn: string;
  type: string;
  creationDate: number;
  definition?: string;
  revisionId?: string;
  description?: string;
}

export type HistoryEvent = {
  id: number;
  previousEventId?: number;
  timestamp: number;
  type: string;
};

export type Schedule = api.WorkflowSchedule;
export type Trigger = api.WorkflowTrigger;
export type Policy = api.WorkflowPolicy;
export type Wait = api.WaitingTask;
export type Box = api.GraphBox;
/** In the format `json`. */
export type Graph = api.Graph & Required<Pick<api.Graph, "width" | "height" | "boxes" | "edges">>;
export type Visit = api.Visit;
export type Activity = api.ListedActivity;

/** The nodes whose workers are missing from a queue. */
export interface Surveyed {
  unanswered: { node: number; reason: string }[];
}

export type Branch = api.BranchInDoubt;

export type Paged<Name extends string, T> = Record<Name, T[]> & { next?: string };

const HOME = /^arn:aws:states:us-east-1:(\d{12}):(?:stateMachine|execution|activity):/;
const BATCH_MAX = 100;
export const PAGE_ROWS = 50;
/** How many answers are joined to fill a page, and to count. Each has looked at about 25,000 executions. */
const SEARCH_REQUESTS_MAX = 8;
const COUNT_REQUESTS_MAX = 40;
/** What is costly to load is loaded again after this many times as long as it took, unless the user changes something. */
const REST_FACTOR = 15;
/** And no sooner than this for each answer that has looked at as many executions as it may, so that ten tabs leave a node mostly idle. */
const SCAN_REST_MS = 5000;

let changedAt = 0;

/** The name by which the API and the command line take an ARN. */
export const short = (arn: string) => arn.replace(HOME, (home, id) => (id === account ? "" : home));

/** The name that grants go by, of a machine, an execution or a map run. */
export const grantName = (name: string) => name.replace(/^arn:([^:]*:){5}/, "").split(/[:/]/)[0] ?? "";

/** The number of a version, or the name of an alias, from its ARN. */
export const qualifier = (arn?: string) => arn?.split(":").at(-1);

/** A path of the API. Empty parameters are left out. */
export function path(parts: string[], parameters: Record<string, string | undefined> = {}): string {
  const given = Object.entries(parameters).filter((pair): pair is [string, string] => Boolean(pair[1]));
  return `/v1/${parts.map(encodeURIComponent).join("/")}?${new URLSearchParams(given)}`;
}

export const load = <T>(path: string, signal: AbortSignal) => get<T>(path.slice(1), signal);

export async function change<T>(method: string, parts: string[], json?: object, timeoutMs?: number): Promise<T> {
  try {
    return await request<T>(method, path(parts).slice(1, -1), { json, timeoutMs });
  } finally {
    changedAt = Date.now();
  }
}

/** Keeps a page from taking much of a node's time, however many executions or events there are. */
export function frugal<T extends object>(
  costly: (signal: AbortSignal) => Promise<T & { scans?: number }>,
): Load<T & { times: number[] }> {
  return async (signal, last) => {
    const [begun = 0, due = 0] = last?.times ?? [];
    const now = Date.now();
    if (last && begun > changedAt && now < due) return last;
    const value = await costly(signal);
    const restMs = Math.max(REST_FACTOR * (Date.now() - now), SCAN_REST_MS * (value.scans ?? 0));
    return { ...value, times: [now, now + restMs] };
  };
}

/** An answer may be empty although more follow, so this reads on for a while. */
export async function findExecutions(first: string, signal: AbortSignal) {
  const executions: Summary[] = [];
  let next: string | undefined = first;
  let scans = 0;
  while (next && executions.length === 0 && scans < SEARCH_REQUESTS_MAX) {
    const page: Paged<"executions", Summary> = await load(next, signal);
    executions.push(...page.executions);
    next = page.next;
    if (next && executions.length < PAGE_ROWS) scans++;
  }
  return { executions, next, scans };
}

/** The counts by status of each machine, and under "" of all. With `next`, there are more executions than were counted. */
export async function countExecutions(first: string, signal: AbortSignal) {
  type Row = { stateMachineArn: string; counts: Counts };
  const sums = new Map<string, Counts>();
  let next: string | undefined = first;
  let scans = 0;
  while (next && scans < COUNT_REQUESTS_MAX) {
    const page: Paged<"stateMachines", Row> = await load(next, signal);
    for (const { stateMachineArn, counts } of page.stateMachines) {
      for (const key of ["", stateMachineArn]) {
        const sum = sums.get(key) ?? {};
        for (const [status, amount] of Object.entries(counts)) sum[status] = (sum[status] ?? 0) + amount;
        sums.set(key, sum);
      }
    }
    next = page.next;
    if (next) scans++;
  }
  return { sums, next, scans };
}

/** Starts, stops or redrives executions. Fails if any of them is refused, and says how many were done. */
export async function batch(verb: string, executions: unknown[], shared: object): Promise<string[]> {
  type Result = { status: number; error?: string; executionArn: string };
  const results: Result[] = [];
  const failures: Failure[] = [];
  try {
    for (let at = 0; at < executions.length; at += BATCH_MAX) {
      const json = { ...shared, executions: executions.slice(at, at + BATCH_MAX) };
      results.push(...(await change<{ results: Result[] }>("POST", ["executions", verb], json)).results);
    }
  } catch (error) {
    failures.push(asFailure(error));
  }
  for (const { status, error } of results) if (status !== 200) failures.push(new Failure(status, error ?? ""));
  const done = results.filter((result) => result.status === 200);
  const failure = failures.find(({ isUnknown }) => isUnknown) ?? failures[0];
  if (!failure) return done.map((result) => result.executionArn);
  const part = done.length > 0 ? `Done for ${done.length} of ${executions.length}. ` : "";
  throw new Failure(failure.status, part + failure.message);
}
