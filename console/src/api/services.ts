// Services, their targets and their live figures. The node asks the proxies, and shares their answers among all tabs.

import { type Bytes, fromText } from "../bytes";
import { Failure, type Int, request } from "./http";
import type * as api from "./schema";

export const SERVICES_PREFIX = fromText("quorate/services/");
export const PROXIES_PREFIX = fromText("quorate/proxies/");

export type Figures = Pick<api.TargetLine, "requests" | "errors" | "requests_per_second" | "p50_ms" | "p99_ms">;

/** A count for each state. */
export type States = Record<string, number>;

export type Summary = api.ServiceSummary;
export type RunningProxy = api.ProxyDigest;
export type LiveServices = api.LiveServices;

export type Rules = api.Rules;

export type Route = api.Route;
export type Target = api.TargetRow;
export type Service = api.ServiceRow;
export type LiveTarget = api.TargetLine;

export type Interval = api.GroupDifference | null;

export type Group = api.GroupLine;
export type LiveCertificate = api.CertificateLine;
export type LiveService = api.LiveService;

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
  const { changed } = await request<api.ServiceChanged>(method, path, { json });
  if (!changed) throw new Failure(404, "It is gone already.");
}
