// What can go wrong, and what is known then.

import { inspect } from "node:util";

/** etcd's API has no status of its own for these. Their texts are part of the protocol. */
const NEEDS_LOGIN = [
  "etcdserver: user name is empty",
  "etcdserver: invalid auth token",
  "etcdserver: revision of auth store is old",
];
const PERMISSION_DENIED = "etcdserver: permission denied";
const NO_SPACE = "etcdserver: mvcc: database space exceeded";

/** What a node has answered. */
export interface Answer<Body = unknown> {
  status: number;
  /** The answer's JSON. What is no JSON comes as text, or else as a `Buffer`. */
  body: Body;
}

/** Any failure of a request, a lock or a lease. */
export class QuorateError extends Error {
  override name = this.constructor.name;
}

/** Somebody else has the lock, and the time to wait is over. */
export class Held extends QuorateError {}

/** The lock or the lease is lost. Somebody else may have the lock, and the lease's keys may be gone. */
export class Lost extends QuorateError {}

/** The cluster refuses the request, and did nothing. The message says why. */
export class Refused extends QuorateError {
  /** The HTTP status, such as 409 for a deadlock, 413 for a value that is too long, or 507 for a full disk. */
  readonly status: number;

  constructor(message: string, status: number) {
    super(message);
    this.status = status;
  }
}

/** The cluster has users, and the credentials are missing or wrong. */
export class Unauthenticated extends Refused {}

/** No role of the user allows the request. */
export class PermissionDenied extends Refused {}

/** The history that the request needs is forgotten. Read the keys again, and watch after the revision of that answer. */
export class Compacted extends Refused {}

/** No node answers. Unless it is `Unknown`, nothing was done. */
export class Unreachable extends QuorateError {}

/** The request was sent and no answer came: it was done, or will be when its node wakes, or never. */
export class Unknown extends Unreachable {}

/** The node got the request, and died or fell silent. The request may be the cause. */
export class Unanswered extends Unknown {}

/** The error for an answer that is no success. */
export function errorOf(answer: Answer): QuorateError {
  const why = refusal(answer);
  if (asksForLogin(answer)) return new Unauthenticated(why, 401);
  if (answer.status === 403 || why === PERMISSION_DENIED) return new PermissionDenied(why, 403);
  if (answer.status === 410) return new Compacted(why, 410);
  if (why === NO_SPACE) return new Refused(why, 507);
  if (answer.status === 429) return new Unreachable(why);
  if (answer.status === 502 || answer.status === 504) return new Unknown(why);
  return new Refused(why, answer.status);
}

/** The same for a write, which a node may have done before it failed. */
export function writeErrorOf(answer: Answer): QuorateError {
  const error = errorOf(answer);
  const mayBeDone = error instanceof Refused && (error.status === 499 || error.status === 500);
  return mayBeDone ? new Unknown(error.message) : error;
}

/** Whether the node did nothing for lack of capacity, so that another one may serve the request. */
export function isBusy(answer: Answer): boolean {
  return answer.status === 429 && refusal(answer) !== NO_SPACE;
}

/** Whether a request was refused because its token is missing or no longer valid. */
export function asksForLogin(answer: Answer): boolean {
  if (answer.status === 401) return true;
  return (answer.status === 400 || answer.status === 500) && NEEDS_LOGIN.includes(refusal(answer));
}

/** Why a node refuses. */
export function refusal({ status, body }: Answer): string {
  const said = isObject(body) ? body.error : body;
  return said ? String(said) : `status ${status}`;
}

/** Whether a value has members. */
export function isObject(value: unknown): value is Record<string, unknown> {
  return typeof value === "object" && value !== null;
}

/** The text of whatever was thrown. */
export function messageOf(error: unknown): string {
  // A connection that fails at several addresses of a name has only the errors of these.
  if (error instanceof AggregateError && !error.message) return error.errors.map(messageOf).join(", ");
  return error instanceof Error ? error.message : String(error);
}

/**
 * `Type: message` of whatever was thrown, with its stack and its causes. Histories keep this text, so it lacks the error's
 * other members, in which HTTP clients have whole requests with their passwords.
 */
export function describeError(error: unknown, causesMax = 4): string {
  if (!(error instanceof Error)) return `Error: ${inspect(error, { depth: 0 })}`;
  const type = error.name === "Error" ? error.constructor.name : error.name;
  const frames = String(error.stack).match(/^ +at .*/gm) ?? [];
  const cause = error.cause && causesMax ? [`Caused by ${describeError(error.cause, causesMax - 1)}`] : [];
  return [`${type}: ${messageOf(error)}`, ...frames, ...cause].join("\n");
}
