// Scheduled backups, and the files that a node makes on request.

import { Failure, get, open } from "./http";
import type * as api from "./schema";

export type Backup = api.Backup;
export type Schedule = api.ScheduleRow;
export type BackupList = api.BackupList;

export function loadSchedules(signal: AbortSignal): Promise<api.ScheduleList> {
  return get("v1/backups/schedules", signal);
}

/** How long the browser has to take a file over. */
const HANDOVER_MS = 60_000;

/** Lets the browser save the file that the node makes at `path`, and returns its name and size. */
export async function download(path: string): Promise<{ name: string; bytes: number }> {
  const response = await open("POST", path, {});
  const blob = await response.blob().catch(() => {
    throw new Failure(0, "The file broke off, and nothing was saved.", false);
  });
  const name = /filename="(.+)"/.exec(response.headers.get("content-disposition") ?? "")?.[1] ?? "quorate";
  save(blob, name);
  return { name, bytes: blob.size };
}

export function save(blob: Blob, name: string): void {
  const href = URL.createObjectURL(blob);
  Object.assign(document.createElement("a"), { href, download: name }).click();
  setTimeout(() => URL.revokeObjectURL(href), HANDOVER_MS);
}
