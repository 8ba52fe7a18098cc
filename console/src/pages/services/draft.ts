// A service as the editor holds it, and the request that stores it.
//
// Each setting is in one place: in its field, or else in the text of JSON. So a setting that the form does not know passes through.
//
// Rejected: PUT. The revision covers only the settings, so its list of targets would undo a drain or a weight that was set meanwhile.
// A patch that only names a target leaves the target as it is.

import { stringify } from "lossless-json";
import { Failure, get, parseExactly, request } from "../../api/http";
import type * as api from "../../api/schema";
import { type Service, servicePath } from "../../api/services";

export interface Draft {
  name: string;
  hosts: string;
  listen: string;
  protocol: string;
  policy: string;
  /** The addresses of the targets that have no lease. */
  targets: string;
  healthPath: string;
  /** All other settings, as JSON. */
  others: string;
}

type Table = Record<string, unknown>;

const DEFAULT_PROTOCOL = "http";
const DEFAULT_POLICY = "round-robin";
const DEFAULT_HEALTH_PATH = "/";

/** Without a service, the draft is empty. */
export function draftOf(service?: Service): Draft {
  const { hosts = [], listen = [], protocol, policy, health, ...others } = service?.settings ?? {};
  const { path = DEFAULT_HEALTH_PATH, ...check } = health ?? {};
  return {
    name: service?.name ?? "",
    hosts: [hosts].flat().join(", "),
    listen: [listen].flat().join(", "),
    protocol: protocol ?? DEFAULT_PROTOCOL,
    policy: policy ?? DEFAULT_POLICY,
    targets: permanentTargets(service).join("\n"),
    // The node fills the default in also for a check that asks for no path.
    healthPath: path === DEFAULT_HEALTH_PATH ? "" : path,
    others: written({ ...others, health: health && check }),
  };
}

/** The settings, without the targets. Throws a `Failure` that says what is wrong with the text of JSON. */
export function settingsOf(draft: Draft): Table {
  const others = parsed(draft.others);
  const health = others.health ?? {};
  const listed = (text: string) => (words(text).length > 0 ? words(text) : undefined);
  const fields: Table = {
    hosts: listed(draft.hosts),
    listen: listed(draft.listen),
    protocol: draft.protocol === DEFAULT_PROTOCOL ? undefined : draft.protocol,
    policy: draft.policy === DEFAULT_POLICY ? undefined : draft.policy,
  };
  const misplaced = [...Object.keys(fields), "targets"].find((name) => name in others);
  if (misplaced) throw new Failure(400, `“${misplaced}” has a field: move it there from the other settings.`);
  const path = draft.healthPath.trim();
  if (path && isTable(health)) {
    if ("path" in health) throw new Failure(400, "The health path is there twice: remove it from the other settings.");
    others.health = { path, ...health };
  }
  return Object.fromEntries(Object.entries({ ...fields, ...others }).filter(([, value]) => value !== undefined));
}

/** All that a draft says, as a text to compare. */
export function textOf(draft: Draft): string {
  return written({ ...settingsOf(draft), targets: words(draft.targets) });
}

/** Creates the service, or changes the one that was `opened` if its settings are still the same. Returns the node's warnings. */
export async function store(
  draft: Draft,
  opened: Service | undefined,
  mode: "write" | "dry run",
  signal?: AbortSignal,
) {
  const json = { ...patch(opened?.settings, settingsOf(draft)), targets: await targetsOf(draft, opened, signal) };
  const query = `if_revision=${opened?.revision ?? 0}&dry_run=${mode === "dry run"}`;
  const path = `${servicePath(draft.name)}?${query}`;
  const { warnings = [] } = await request<api.ServiceChanged>(opened ? "PATCH" : "PUT", path, { json, signal });
  return warnings;
}

/** The addresses that the user has added, and those that the user has removed. */
export function targetChanges(draft: Draft, opened?: Service): { added: string[]; removed: string[] } {
  const before = new Set(words(draftOf(opened).targets));
  const after = new Set(words(draft.targets));
  return {
    added: [...after].filter((address) => !before.has(address)),
    removed: [...before].filter((address) => !after.has(address)),
  };
}

/** The user's changes, applied to the targets as they are now. Without changes there is no list, and the node touches no target. */
async function targetsOf(draft: Draft, opened?: Service, signal?: AbortSignal): Promise<string[] | undefined> {
  const { added, removed } = targetChanges(draft, opened);
  if (added.length + removed.length === 0) return undefined;
  const present = opened && (await get<Service>(servicePath(opened.name), signal));
  // Listing a registered target would take its lease away.
  const registered = present?.targets.find(({ address, lease }) => lease && added.includes(address));
  if (registered) throw new Failure(409, `${registered.address} has registered itself: remove it from the targets.`);
  const kept = permanentTargets(present).filter((address) => !removed.includes(address));
  return [...new Set([...kept, ...added])];
}

function permanentTargets(service?: Service): string[] {
  return service?.targets.filter(({ lease }) => !lease).map(({ address }) => address) ?? [];
}

/** The JSON merge patch (RFC 7396) that has all of `after`, and removes what only `before` has. */
function patch(before: unknown, after: Table): Table {
  const old = isTable(before) ? before : {};
  const removals = Object.keys(old).map((name) => [name, null]);
  const values = Object.entries(after).map(([name, value]) => [name, isTable(value) ? patch(old[name], value) : value]);
  return Object.fromEntries([...removals, ...values]);
}

function parsed(json: string): Table {
  let value: unknown;
  try {
    value = parseExactly(json.trim() ? json : "{}");
  } catch (error) {
    throw new Failure(400, `The other settings are no JSON: ${(error as Error).message}`);
  }
  if (!isTable(value)) throw new Failure(400, 'The other settings must be an object, like { "retries": 1 }.');
  return value;
}

function written(table: Table): string {
  return stringify(table, null, 2) ?? "";
}

function words(text: string): string[] {
  return text.split(/[\s,]+/).filter(Boolean);
}

function isTable(value: unknown): value is Table {
  return typeof value === "object" && value !== null && !Array.isArray(value);
}
