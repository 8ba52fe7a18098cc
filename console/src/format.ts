// Numbers and times as people read them. Revisions, fences and leases are never rounded, and do not pass through here.

import type { Int } from "./api/http";

export function count(amount: Int, noun?: string): string {
  const digits = amount.toLocaleString("en-US");
  return noun ? `${digits} ${noun}${amount === 1 ? "" : "s"}` : digits;
}

/** One decimal below 10, and none above. */
export function rounded(amount: number): string {
  // With options, `toLocaleString` would build a formatter for each number of a table.
  return count(amount < 10 ? Math.round(amount * 10) / 10 : Math.round(amount));
}

export function size(bytes: number): string {
  const units = ["B", "KiB", "MiB", "GiB", "TiB"];
  const power = Math.min(Math.floor(Math.log2(Math.max(bytes, 1)) / 10), units.length - 1);
  return `${rounded(bytes / 1024 ** power)} ${units[power]}`;
}

export function duration(milliseconds: Int): string {
  const seconds = Math.max(Number(milliseconds), 0) / 1000;
  if (seconds < 1) return `${rounded(seconds * 1000)} ms`;
  if (seconds < 120) return `${rounded(seconds)} s`;
  if (seconds < 7200) return `${rounded(seconds / 60)} min`;
  if (seconds < 172_800) return `${rounded(seconds / 3600)} h`;
  return `${rounded(seconds / 86_400)} d`;
}

/** The time in the browser's zone, with the day unless it is today. */
export function clock(time: Date): string {
  const isToday = time.toDateString() === new Date().toDateString();
  const day = isToday ? "" : `${time.toLocaleDateString("en-GB", { day: "numeric", month: "short" })} `;
  return day + time.toLocaleTimeString("en-GB");
}
