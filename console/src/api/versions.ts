// Bases, their versions, and the details that were written for each version.

import { type Bytes, fromBuffer, fromField, fromText, inUrl } from "../bytes";
import { get, open, request } from "./http";
import { PAGE_ROWS, REQUESTS_MAX } from "./keys";
import type * as api from "./schema";

export interface Base {
  name: Bytes;
  /** Missing if this node does not hold the base's keyspace. */
  newest?: number;
}

export const basesPath = (prefix: Bytes) => `/v1/versions?prefix=${inUrl(prefix)}&limit=${PAGE_ROWS}`;
const pathOf = (name: Bytes) => `v1/versions/${inUrl(name)}`;

export async function loadBases(path: string, signal: AbortSignal): Promise<{ bases: Base[]; next?: string }> {
  const bases: Base[] = [];
  let next: string | undefined = path;
  for (let asked = 0; next && asked < REQUESTS_MAX && bases.length < PAGE_ROWS; asked++) {
    const page: api.BasePage = await get(next.slice(1), signal);
    bases.push(...page.bases.map((row) => ({ name: fromField(row, "name"), newest: row.newest })));
    next = page.next;
  }
  return { bases, next };
}

/** The versions that are kept. They have no gaps. */
export async function loadRange(name: Bytes, signal: AbortSignal): Promise<{ oldest: number; newest: number }> {
  const { versions } = await get<{ versions: number[] }>(`${pathOf(name)}?list=versions`, signal);
  const { headers } = await open("HEAD", pathOf(name), { signal });
  const newest = Number(headers.get("etag")?.replace(/\D/g, ""));
  return { oldest: versions[0] ?? newest, newest };
}

/** The base in a version, or one of that version's details. */
export async function loadValue(name: Bytes, version: number, signal: AbortSignal, detail?: Bytes): Promise<Bytes> {
  const path = `${pathOf(name)}?version=${version}${detail ? `&detail=${inUrl(detail)}` : ""}`;
  const answer = await open("GET", path, { signal });
  return fromBuffer(new Uint8Array(await answer.arrayBuffer()));
}

export const detailsPath = (name: Bytes, version: number) => `${pathOf(name)}?list=details&version=${version}`;

export async function loadDetails(path: string, signal: AbortSignal): Promise<{ details: Bytes[]; next?: string }> {
  const answer = await get<{ details: string[]; more: boolean }>(path, signal);
  const details = answer.details.slice(0, PAGE_ROWS).map(fromText);
  const last = details.at(-1);
  const hasMore = answer.more || answer.details.length > PAGE_ROWS;
  return { details, next: hasMore && last ? `${path.split("&after=")[0]}&after=${inUrl(last)}` : undefined };
}

export const forget = (name: Bytes, before: number) => request("DELETE", `${pathOf(name)}?before=${before}`);
