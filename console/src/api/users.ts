// Users, roles and the audit log, as an administrator works with them. `user.ts` has the one user who is logged in.

import { type Bytes, escaped, fromField, inUrl } from "../bytes";
import { get, needsLogin, request, token } from "./http";
import type * as api from "./schema";

/** Each list that root reads is a line in the audit log. So these pages load when they open and after a change, and hardly otherwise. */
export const RARELY_MS = 600_000;

export type Account = api.UserRow;
/** As a form or a node gives it. */
export type Grant = Record<keyof api.GrantRow, string>;

/** `key` and `range_end` name keys as etcd does. */
export interface Permission {
  access: string;
  key: Bytes;
  range_end: Bytes;
}

export interface Role {
  name: string;
  permissions: Permission[];
  grants: Grant[];
}

export type Silent = api.SilentNode;

export interface Listed {
  count: number;
  next?: string;
}

export type AuditPage = api.AuditPage;

export const userPath = (name: string) => `v1/users/${encodeURIComponent(name)}`;
export const rolePath = (name: string) => `v1/roles/${encodeURIComponent(name)}`;

/** `path` may be the `next` of an earlier answer. */
export function loadPage<T>(path: string, signal: AbortSignal): Promise<T> {
  return get(path.replace(/^\//, ""), signal);
}

export async function loadRole(name: string, signal: AbortSignal): Promise<Role> {
  const role = await get<Role>(rolePath(name), signal);
  const permissions = role.permissions.map((row) => ({
    access: row.access,
    key: fromField(row, "key"),
    range_end: fromField(row, "range_end"),
  }));
  return { ...role, permissions };
}

export async function turnOn(): Promise<void> {
  await request("POST", "v1/auth/enable");
  needsLogin.set(true);
}

export async function turnOff(): Promise<void> {
  await request("POST", "v1/auth/disable");
  token.set("");
}

/** The first key after all that have this prefix; empty if there is none. */
export function afterPrefix(prefix: string): string {
  const kept = prefix.replace(/\xff+$/, "");
  return kept && kept.slice(0, -1) + String.fromCharCode(kept.charCodeAt(kept.length - 1) + 1);
}

/** The keys of a permission, in the words of `quorate role show`. */
export function keysOf({ key, range_end }: Permission): string {
  if (range_end === "\0") return key > "\0" ? `keys from ${escaped(key)}` : "all keys";
  if (!range_end) return `key ${escaped(key)}`;
  return range_end === afterPrefix(key) ? `prefix ${escaped(key)}` : `keys [${escaped(key)}, ${escaped(range_end)})`;
}

export function revokePermission(role: string, { key, range_end }: Permission): Promise<unknown> {
  return request("DELETE", `${rolePath(role)}/permissions?key=${inUrl(key)}&range_end=${inUrl(range_end)}`);
}
