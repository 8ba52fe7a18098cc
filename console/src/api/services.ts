// Services, their targets and their live figures. The node asks the proxies, and shares their answers among all tabs.

import { type Bytes, fromText } from "../bytes";
import { Failure, type Int, request } from "./http";

export const SERVICES_PREFIX = fromText("quorate/services/");
export const PROXIES_PREFIX = fromText("quorate/proxies/");

export interface Figures {
  requests: Int;
  errors: Int;
  requests_per_second: number;
  p50_ms: number | null;
  p99_ms: number | null;
}

/** A count for each state. */
export type States = Record<string, number>;

export interface Summary extends Figures {
  name: string;
  listen: string[];
  protocol: string;
  routes: number;
  groups: number;
  targets: number;
  states: States;
  unavailable: boolean;
  trouble: string | null;
}

export interface RunningProxy {
  name: string;
  admin: string;
  answers: boolean;
  service_count: number;
  problem_count: number;
  problems: string[];
}

export interface LiveServices {
  pending: boolean;
  seconds: number;
  total: number;
  troubled: number;
  services: Summary[];
  proxies: RunningProxy[];
  next?: string;
}

export type Rules = Record<string, unknown>;

export interface Route {
  host?: string | string[];
  methods?: string[];
  path?: string;
  pattern?: string;
  headers?: Record<string, string>;
  to?: string;
  rules?: Rules;
}

export interface Target {
  address: string;
  weight: number;
  group?: string;
  connections_max?: number;
  draining: boolean;
  backup?: boolean;
  revision: Int;
  lease?: string;
}

export interface Service {
  name: string;
  revision: Int;
  settings: {
    listen?: string[];
    protocol?: string;
    tls?: unknown;
    routes?: Route[];
    rules?: Rules;
    policy?: string;
    election?: string;
    groups?: Record<string, number>;
  };
  targets: Target[];
  problems?: string[];
  warnings?: string[];
}

export interface LiveTarget extends Figures {
  address: string;
  states: States;
  reason: string | null;
  fence?: Int;
  in_flight: Int;
  /** Of a name. */
  addresses?: LiveTarget[];
}

export type Interval = { observed: number; low: number; high: number } | null;

export interface Group extends Figures {
  name: string;
  weight: number;
  comparison: {
    verdict: "too-few-requests" | "no-difference-shown" | "better" | "worse";
    errors: Interval;
    p50_ms: Interval;
    p99_ms: Interval;
  } | null;
}

/** An automatic certificate, as some proxies report it. */
export interface LiveCertificate {
  proxies: string[];
  state: "missing" | "valid" | "expired";
  domains: string[];
  expires: string | null;
  is_ordering: boolean;
  next_order: string | null;
  problem: string | null;
}

export interface LiveService {
  pending: boolean;
  seconds: number;
  targets: LiveTarget[];
  queued: Int;
  refused: Int;
  experiment: { seconds: number; baseline: string; sticky: boolean; groups: Group[] } | null;
  certificates?: LiveCertificate[];
  proxies: { name: string; serves: boolean; problems: string[] }[];
}

/** A key of a service, or how some of its keys begin. */
export function keyOf(service: string, rest = ""): Bytes {
  return fromText(`${SERVICES_PREFIX}${service}/${rest}`);
}

export function servicePath(name: string): string {
  return `v1/services/${encodeURIComponent(name)}`;
}

/** Changes a service's settings, or one of its targets, only if that still has the revision that the user saw. 0 is none. */
export async function change(
  method: string,
  service: string,
  address: string | undefined,
  revision: Int,
  json?: unknown,
): Promise<void> {
  const target = address === undefined ? "" : `/targets/${encodeURIComponent(address)}`;
  const path = `${servicePath(service)}${target}?if_revision=${revision}`;
  const { changed } = await request<{ changed: boolean }>(method, path, { json });
  if (!changed) throw new Failure(404, "It is gone already.");
}
