// The events of the cluster. After the first answer, a page asks only for those that are later than its cursor.

import { get } from "./http";
import type * as api from "./schema";

export type ClusterEvent = api.Event;

export type Events = Omit<api.EventList, "asked">;

export function eventId(event: ClusterEvent): string {
  return `${event.by}/${event.number}`;
}

/** The newest `limit` events that match `filter`. */
export async function loadEvents(
  filter: Record<string, string>,
  limit: number,
  signal: AbortSignal,
  last: Events | undefined,
): Promise<Events> {
  const later = last && { after: last.cursor, max_age: "1s" }; // all tabs share what the node has fetched
  const query = new URLSearchParams({ ...filter, limit: String(limit), ...later });
  const answer = await get<Events>(`v1/events?${query}`, signal);
  const byId = new Map([...(last?.events ?? []), ...answer.events].map((event) => [eventId(event), event]));
  // A node that returns brings events that are older than some that are shown.
  const events = [...byId.values()].sort((one, other) => Date.parse(one.time) - Date.parse(other.time));
  return { events: events.slice(-limit), unreached: answer.unreached ?? [], cursor: answer.cursor };
}
