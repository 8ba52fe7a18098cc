// A client of Quorate: keys, transactions, watches, leases, elections, locks that know how stale they are, and workflows.

/// <reference lib="esnext.disposable" preserve="true" />

export { type Activity, Failure, type Task } from "./activity.js";
export type { Bytes } from "./bytes.js";
export { Client, type ClientOptions, type PutOptions } from "./client.js";
export type { Leader } from "./election.js";
export {
  type Answer,
  Compacted,
  Held,
  Lost,
  PermissionDenied,
  QuorateError,
  Refused,
  Unauthenticated,
  Unknown,
  Unreachable,
} from "./errors.js";
export type { CallOptions, RequestOptions } from "./failover.js";
export type { Entry, Fenced, Listing } from "./keys.js";
export type { Lease, LeaseOptions } from "./lease.js";
export type { Lock, LockOptions } from "./lock.js";
export { LongNumber, parsePayload, stringifyPayload } from "./payload.js";
export type { WorkerOptions } from "./shift.js";
export type { Target, TargetOptions, TargetSettings } from "./target.js";
export type { AnswerTo, Condition, Operation, Operator, Outcome, Transaction } from "./transaction.js";
export type { Change, Watch, WatchOptions } from "./watch.js";
export type { Worker } from "./worker.js";
export { App, type AppOptions } from "./workflows/app.js";
export type { Retry, Row, Statement } from "./workflows/commands.js";
export type { Context } from "./workflows/context.js";
export type { Step, StepOptions, Undo, UndoTask, Workflow, WorkflowOptions } from "./workflows/definitions.js";
export { Cancelled, ExecutionFailed, StepFailed, TimedOut } from "./workflows/failures.js";
export type { Description, Handle, ResultOptions, StartOptions } from "./workflows/handle.js";
export type { Codec, Received } from "./workflows/payloads.js";
export type { Pending } from "./workflows/scope.js";
export type { ServeOptions } from "./workflows/worker.js";
