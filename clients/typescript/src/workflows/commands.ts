// The states that stand for what a workflow asks for. docs/workflows/code-protocol.md has the same for other languages.

import type { Step, StepOptions, Undo } from "./definitions.js";
import { INVALID_INPUT, TIMEOUT } from "./failures.js";

export const SERVICE = "arn:aws:states:::";
export const SLEEP = { Type: "Wait", TimestampPath: "$" };
export const LOCK = { Type: "Task", Resource: `${SERVICE}quorate:holdLock`, "Lock.$": "$" };

const ATTEMPTS_MAX = 99_999_999;
const HEARTBEAT_MS = 10_000;
/** The errors after which a step is tried again. Another build may be able to read an input. */
const UNKNOWN = ["Quorate.Unknown", TIMEOUT, INVALID_INPUT];
/** The errors after which a commit is tried again. */
const PASSING = ["Quorate.Commit.Conflict", "Quorate.Commit.Unavailable"];
const WHEN_UNKNOWN = { retry: "RETRY", undo: "UNDO_ANYWAY", park: "PARK" };
/** The input of an undo that takes no result. A result would have to share its 256 KiB. */
const WITHOUT_RESULT = { "id.$": "$operation.id", "arguments.$": "$operation.arguments" };

/** A state of the States Language. JSON leaves out the members that are undefined. */
export type State = Record<string, unknown>;

/** When a step is tried again. By default for ever: after a timeout, a lost worker, and any error but a `Failure`. */
export interface Retry {
  /** How often it is tried in all. */
  attempts?: number;
  /** The first pause, by what each further one is longer, and the longest one. Default: 1,000, 2 and 60,000. */
  pauseMs?: number;
  backoff?: number;
  pauseMsMax?: number;
  /** The names of the `Failure`s after which it is tried again, too. */
  on?: readonly string[];
}

/** What happens before a step is undone whose outcome is unknown. A `Step` is asked: it throws `Failure` for no effect. */
export type WhenUnknown<Input = never, Result = unknown> = keyof typeof WHEN_UNKNOWN | Step<Input, Result>;

/** One statement of a commit. */
export interface Statement {
  readonly database: string;
  readonly sql: string;
  readonly parameters: readonly unknown[];
  /** How many rows it must change or return. */
  readonly rows?: number;
}

export type Row = Record<string, unknown>;

/** The part of a commit for one database. */
export interface Branch {
  Database: string;
  Statements: { Sql: string; Parameters: readonly unknown[]; ExpectRows?: number }[];
}

/** How a workflow calls a step. */
interface StepCall {
  undo?: Step | Undo;
  unknown?: WhenUnknown;
  pivot?: boolean;
}

const lastCalls = new WeakMap<Step, StepCall & { home: string; json: string }>();

export function task(resource: string, timeoutMs?: number): State {
  return { Type: "Task", Resource: resource, TimeoutSeconds: wholeSeconds(timeoutMs) };
}

/** A task for a worker. */
export function activity(arn: string, options: StepOptions): State {
  return { Type: "Task", ...attempts(arn, options, UNKNOWN) };
}

/** The state of a step as JSON. Most steps are always called in the same way, so the last text of each is kept. */
export function step(home: string, step: Step, { undo, unknown, pivot }: StepCall): string {
  const last = lastCalls.get(step);
  if (last?.home === home && last.undo === undo && last.unknown === unknown && last.pivot === pivot) return last.json;
  const state = activity(stepArn(home, step), step.options);
  state.Compensate = undo && compensate(home, undo, unknown);
  state.Pivot = pivot || undefined;
  const json = JSON.stringify(state);
  lastCalls.set(step, { home, undo, unknown, pivot, json });
  return json;
}

/** An activity that the execution's own build does. `home` is how the ARNs of its region and account begin. */
function stepArn(home: string, { name }: Step | Undo): string {
  return `${home}activity:${name}/step`;
}

/** The field `Compensate`. An undo is tried again after any error. If its attempts run out, the execution parks. */
function compensate(home: string, undo: Step | Undo, unknown: WhenUnknown = "retry"): State {
  const fields = attempts(stepArn(home, undo), undo.options, ["States.ALL"]);
  if (undo.kind === "step") fields.Parameters = WITHOUT_RESULT;
  if (typeof unknown === "string") return { ...fields, Unknown: WHEN_UNKNOWN[unknown] ?? unknown };
  return { ...fields, Unknown: "QUERY_THEN_UNDO", Query: { Resource: stepArn(home, unknown) } };
}

/** The state of a child. Its undo gets the child's input and result, as that of a step does. */
export function child(home: string, undo: Step | Undo | undefined): State {
  const Parameters = {
    "id.$": "$operation.id",
    "arguments.$": "States.StringToJson($.Input)",
    "result.$": undo?.kind === "undo" ? "States.StringToJson($operation.result.Output)" : undefined,
  };
  return {
    ...task(`${SERVICE}states:startExecution.sync`),
    Compensate: undo && { ...compensate(home, undo), Parameters },
  };
}

/** The state of a commit, and its input. */
export function commit(statements: readonly Statement[], undo: readonly Statement[], retry?: Retry): [State, object] {
  const Resource = `${SERVICE}quorate:commit`;
  const state = { ...task(Resource), Retry: retriers(retry, PASSING) };
  if (!undo.length) return [state, { Branches: branches(statements) }];
  const Compensate = { Resource, Parameters: { "Branches.$": "$.Undo" } };
  const input = { Branches: branches(statements), Undo: branches(undo) };
  return [{ ...state, Parameters: { "Branches.$": "$.Branches" }, Compensate }, input];
}

/** The rows of each statement, from the result of a commit. */
export function rowsOf(statements: readonly Statement[], result: unknown): Row[][] {
  const { Branches } = result as { Branches: { Records?: (Row[] | null)[] }[] };
  const databases = databasesOf(statements);
  return statements.map(({ database }) => Branches[databases.indexOf(database)]?.Records?.shift() ?? []);
}

/** The engine's timeouts are whole seconds, from 1 on. */
export function wholeSeconds(ms: number | undefined): number | undefined {
  return ms === undefined ? undefined : Math.max(1, Math.ceil(ms / 1000));
}

function attempts(arn: string, { timeoutMs, heartbeatMs = HEARTBEAT_MS, retry }: StepOptions, errors: string[]): State {
  const timeouts = { TimeoutSeconds: wholeSeconds(timeoutMs), HeartbeatSeconds: wholeSeconds(heartbeatMs) };
  return { Resource: arn, ...timeouts, Retry: retriers(retry, errors) };
}

function retriers(retry: Retry | undefined, always: string[]): State[] {
  const { attempts, pauseMs = 1000, backoff = 2, pauseMsMax = 60_000, on = [] } = retry ?? {};
  const errors = [...always, ...on];
  const retrier = {
    ErrorEquals: errors.includes("States.ALL") ? ["States.ALL"] : errors,
    MaxAttempts: Math.min(ATTEMPTS_MAX, (attempts ?? Number.POSITIVE_INFINITY) - 1),
    IntervalSeconds: wholeSeconds(pauseMs),
    BackoffRate: backoff,
    MaxDelaySeconds: wholeSeconds(pauseMsMax),
  };
  return [retrier];
}

function branches(statements: readonly Statement[]): Branch[] {
  return databasesOf(statements).map((Database) => {
    const its = statements.filter(({ database }) => database === Database);
    return { Database, Statements: its.map((it) => ({ Sql: it.sql, Parameters: it.parameters, ExpectRows: it.rows })) };
  });
}

/** In the order of their first statements. */
function databasesOf(statements: readonly Statement[]): string[] {
  return [...new Set(statements.map(({ database }) => database))];
}
