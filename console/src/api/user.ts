// Who is logged in, and what that user may do. The node decides each request; the pages use this only to explain what is missing, instead
// of asking for it again and again, which would fill the audit log with refusals.

import { type Bytes, escaped } from "../bytes";
import { devMode } from "./dev";
import { Failure, get, needsLogin, request, token } from "./http";
import { afterPrefix, type Grant, loadRole } from "./users";

type Resource = "node" | "keyspace" | "workflow" | "activity";

/** The keys from `start` up to, and without, `end`. */
interface Permission {
  reads: boolean;
  writes: boolean;
  start: Bytes;
  end: string;
}

/** Compares as greater than every key. */
const BEYOND = "\u0100";

const DEFAULT_ACCOUNT = "000000000000";
/** The account in the ARNs that names of workflows stand for. Pages are shown only after the user is loaded. */
export let account = DEFAULT_ACCOUNT;

export class User {
  /** `name` is missing while authentication is off. */
  constructor(
    readonly name: string | undefined,
    private readonly isAdministrator: boolean,
    private readonly grants: Grant[],
    private readonly permissions: Permission[],
    readonly roles: string[],
  ) {}

  lacksRoot(): string | undefined {
    return this.isAdministrator ? undefined : "the role root";
  }

  mayList(resource: Resource): boolean {
    return this.isAdministrator || this.grants.some((grant) => grant.resource === resource && grant.name === "*");
  }

  /** The grant that is missing to do this, if one is. Each verb includes those before it. */
  lacksGrant(resource: Resource, name: string, verb: "see" | "run" | "change" = "change"): string | undefined {
    const verbs = ["see", "run", "change"];
    const names = (pattern: string) =>
      pattern.endsWith("*") ? name.startsWith(pattern.slice(0, -1)) : name === pattern;
    const allows = (grant: Grant) =>
      verbs.indexOf(grant.verb) >= verbs.indexOf(verb) && grant.resource === resource && names(grant.name);
    return this.isAdministrator || this.grants.some(allows) ? undefined : `the grant “${verb} ${resource} ${name}”`;
  }

  mayReadPrefix(prefix: Bytes): boolean {
    return this.covers("reads", prefix || "\0", endOf(prefix));
  }

  mayReadKey(key: Bytes): boolean {
    return this.covers("reads", key, `${key}\0`);
  }

  lacksWrite(key: Bytes): string | undefined {
    return this.covers("writes", key, `${key}\0`) ? undefined : `the permission to write ${escaped(key)}`;
  }

  lacksAnyWrite(): string | undefined {
    const mayWrite = this.isAdministrator || this.permissions.some((one) => one.writes);
    return mayWrite ? undefined : "the permission to write a key";
  }

  lacksWriteBelow(prefix: Bytes): string | undefined {
    const mayWrite = this.covers("writes", prefix, endOf(prefix));
    return mayWrite ? undefined : `the permission to write the prefix ${escaped(prefix)}`;
  }

  /** The prefixes and the single keys that the user's roles let the user read. */
  readable(): { prefixes: Bytes[]; keys: Bytes[] } {
    const starts = new Set(this.permissions.filter((one) => one.reads).map((one) => one.start));
    const sorted = [...starts].sort();
    return {
      prefixes: sorted.filter((start) => this.mayReadPrefix(start)),
      keys: sorted.filter((start) => !this.mayReadPrefix(start)),
    };
  }

  private covers(right: "reads" | "writes", start: string, end: string): boolean {
    let reached = start;
    for (const permission of this.permissions.toSorted((one, other) => (one.start < other.start ? -1 : 1))) {
      if (permission[right] && permission.start <= reached && permission.end > reached) reached = permission.end;
    }
    return this.isAdministrator || reached >= end;
  }
}

/** The first key after all that have this prefix. */
function endOf(prefix: string): string {
  return afterPrefix(prefix) || BEYOND;
}

export async function loadUser(signal: AbortSignal): Promise<User> {
  type Who = { authentication: boolean; user?: string; roles: string[]; administrator: boolean };
  const who = await get<Who & { dev?: "plain" | "demo"; account_id?: string }>("v1/whoami", signal);
  const { authentication, user, roles, administrator } = who;
  devMode.set(who.dev);
  account = who.account_id ?? DEFAULT_ACCOUNT;
  if (authentication && user === undefined) {
    needsLogin.set(true);
    throw new Failure(401, "Log in first.");
  }
  const grants: Grant[] = [];
  const permissions: Permission[] = [];
  for (const name of administrator ? [] : roles) {
    const role = await loadRole(name, signal);
    grants.push(...role.grants);
    for (const { access, key, range_end } of role.permissions) {
      const end = range_end === "\0" ? BEYOND : range_end || `${key}\0`;
      permissions.push({ reads: access.includes("read"), writes: access.includes("write"), start: key, end });
    }
  }
  return new User(user, administrator, grants, permissions, roles);
}

export async function logIn(name: string, password: string): Promise<void> {
  token.set("");
  const answer = await request<{ token: string }>("POST", "v1/login", { json: { name, password } });
  token.set(answer.token);
  needsLogin.set(false);
}

/** Forgets the token, and all that the page has seen. */
export function logOut(): void {
  token.set("");
  location.reload();
}
