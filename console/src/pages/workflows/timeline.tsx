// An execution along an axis of time: a bar for each visit of a state, with a tick for each attempt that failed.
//
// The node knows the visits, one state at a time. The ticks come from the history, where each event names the one before it.
// Rejected: finding the visits in the history too. That would repeat the node's rules for branches, redrives and compensations.

import { type Execution, frugal, type HistoryEvent, load, type Paged, path, type Visit } from "../../api/workflows";
import { count, duration } from "../../format";
import { Card, Loaded } from "../../parts/basics";
import { usePoll } from "../../poll";
import { refine } from "../../route";
import type { Query } from "./executions";
import { SIGNS } from "./graph";
import { detailsOf } from "./history";
import { time, tone, took } from "./parts";

/** Each state costs the node a replay of the history. */
const STATES_MAX = 40;
const VISITS_OF_STATE_MAX = 25;
const EVENTS_MAX = 1000;
const FAILED_ATTEMPT = /^(Task|Activity|LambdaFunction)\w*(Failed|TimedOut)$/;

interface Bar extends Visit {
  state: string;
  failures: HistoryEvent[];
}

interface Props {
  execution: Execution;
  /** The states that were reached. */
  states: string[];
  pauseMs: number;
  query: Query;
}

export function Timeline({ execution, states, pauseMs, query: { state: chosen, map, iteration } }: Props) {
  const { executionArn: name, startDate, stopDate } = execution;
  const polled = usePoll(
    name,
    pauseMs,
    frugal((signal) => loadBars(name, states, { map, iteration }, signal)),
    JSON.stringify([states, map, iteration]),
  );
  const { bars = [], isPartial } = polled.value ?? {};
  // The browser's clock may be behind that of the node.
  const end = Math.max(stopDate ?? Date.now() / 1000, ...bars.map((bar) => bar.stopDate ?? bar.startDate));
  const length = Math.max(end - startDate, 0.001);
  const percent = (seconds: number) => `${(100 * seconds) / length}%`;
  const row = (bar: Bar) => {
    const { state, mark, purpose, attempts } = bar;
    const stop = bar.stopDate ?? (mark === "active" ? end : bar.startDate);
    const notes = [bar.iteration && `#${bar.iteration}`, purpose !== "work" && purpose].filter(Boolean).join(" ");
    const outcome = [took({ ...bar, stopDate: stop }), attempts > 1 && count(attempts, "attempt"), bar.error];
    return (
      <li key={bar.eventId} class={tone(mark)}>
        <button type="button" aria-pressed={state === chosen} onClick={() => refine({ state })}>
          <span>
            <i aria-hidden="true">{SIGNS[mark]}</i> {state} <small>{notes}</small>
            <span class="unseen">{mark}</span>
          </span>
          <span class="track">
            <span
              class="bar"
              title={`${mark}, from ${time(bar.startDate)}`}
              style={{ left: percent(bar.startDate - startDate), width: percent(stop - bar.startDate) }}
            />
            {bar.failures.map((event) => (
              <span
                key={event.id}
                class="tick"
                title={`${detailsOf(event).error ?? event.type} at ${time(event.timestamp)}`}
                style={{ left: percent(event.timestamp - startDate) }}
              />
            ))}
          </span>
          <small>{outcome.filter(Boolean).join(" · ")}</small>
        </button>
      </li>
    );
  };
  const legend = bars.some((bar) => bar.failures.length > 0) && <span class="swatch failure">failed attempt</span>;
  return (
    <Card title="Timeline" tools={legend}>
      <Loaded from={polled}>
        {() => (
          <div class="timeline">
            <p class="axis">
              <span>
                {[0, 0.5, 1].map((share) => (
                  <small key={share}>{share ? duration(1000 * share * length) : time(startDate)}</small>
                ))}
              </span>
            </p>
            <ol>{bars.map(row)}</ol>
          </div>
        )}
      </Loaded>
      {isPartial && (
        <p class="more">
          This shows at most {STATES_MAX} states, the first {VISITS_OF_STATE_MAX} visits of each, and the failed
          attempts among the first {count(EVENTS_MAX, "event")}.
        </p>
      )}
    </Card>
  );
}

async function loadBars(name: string, states: string[], within: Query, signal: AbortSignal) {
  const first = path(["executions", name, "history"], { data: "false", limit: `${EVENTS_MAX}` });
  const history = await load<Paged<"events", HistoryEvent>>(first, signal);
  const failures = failuresByVisit(history.events);
  const bars: Bar[] = [];
  let isPartial = Boolean(history.next) || states.length > STATES_MAX;
  for (const state of states.slice(0, STATES_MAX)) {
    const of = path(["executions", name, "visits"], { state, ...within, limit: `${VISITS_OF_STATE_MAX}` });
    const { visits, next } = await load<Paged<"visits", Visit>>(of, signal);
    bars.push(...visits.map((visit) => ({ ...visit, state, failures: failures.get(visit.eventId) ?? [] })));
    isPartial ||= Boolean(next);
  }
  return { bars: bars.sort((one, other) => one.eventId - other.eventId), isPartial };
}

/** By the id of the event that entered the state. A redrive breaks the chain, so the attempts that it resumes have no ticks. */
function failuresByVisit(events: HistoryEvent[]): Map<number, HistoryEvent[]> {
  const visitOf = new Map<number | undefined, number | undefined>();
  const failures = new Map<number, HistoryEvent[]>();
  for (const event of events) {
    if (event.type.startsWith("Execution")) continue;
    const visit = event.type.endsWith("StateEntered") ? event.id : visitOf.get(event.previousEventId);
    visitOf.set(event.id, visit);
    if (visit && FAILED_ATTEMPT.test(event.type)) failures.set(visit, [...(failures.get(visit) ?? []), event]);
  }
  return failures;
}
