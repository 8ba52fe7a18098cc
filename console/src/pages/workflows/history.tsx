// The events of an execution. A row opens to show all that its event holds.

import { stringify } from "lossless-json";
import { Fragment } from "preact";
import { useState } from "preact/hooks";
import { frugal, type HistoryEvent, load, type Paged, path, short } from "../../api/workflows";
import { Card, Facts, Loaded, Table } from "../../parts/basics";
import { Pager, usePages } from "../../parts/pager";
import { usePoll } from "../../poll";
import { Text, time } from "./parts";

/** The members of an event that its closed row shows. */
const BRIEF = ["name", "index", "resource", "workerName", "error", "cause"];
/** The members that hold JSON or a long text. */
const DOCUMENTS = ["input", "output", "parameters", "payload", "cause"];

export function History({ name, pauseMs }: { name: string; pauseMs: number }) {
  const [isReversed, setReversed] = useState(false);
  const [opened, setOpened] = useState<number[]>([]);
  const pages = usePages(path(["executions", name, "history"], { reverse: `${isReversed}`, limit: "50" }));
  // Inputs and outputs may be large, so they are loaded only while a row is open.
  const hasData = opened.length > 0;
  const loadPage = (signal: AbortSignal) => {
    const page = `${pages.path.replace(/&data=\w+|data=\w+&/, "")}&data=${hasData}`;
    return load<Paged<"events", HistoryEvent>>(page, signal);
  };
  const polled = usePoll(pages.path, pauseMs, frugal(loadPage), hasData);
  const row = (event: HistoryEvent) => {
    const { id, timestamp, type } = event;
    const isOpen = opened.includes(id);
    const toggle = () => setOpened(isOpen ? opened.filter((other) => other !== id) : [...opened, id]);
    const brief = BRIEF.flatMap((member) => detailsOf(event)[member] ?? []);
    return (
      <Fragment key={id}>
        <tr class="event">
          <td class="quiet">{id}</td>
          <td class="quiet">{time(timestamp)}</td>
          <td>
            <button type="button" class="opener" aria-expanded={isOpen} onClick={toggle}>
              {type}
            </button>
          </td>
          <td class="cut">{brief.map((part) => short(`${part}`)).join(" · ")}</td>
        </tr>
        {isOpen && (
          <tr class="opened">
            <td colSpan={4}>
              <Details event={event} />
            </td>
          </tr>
        )}
      </Fragment>
    );
  };
  const order = (
    <button type="button" onClick={() => setReversed(!isReversed)}>
      Show {isReversed ? "oldest" : "newest"} first
    </button>
  );
  return (
    <Card title="History" tools={order}>
      <Loaded from={polled}>
        {({ events, next }) => (
          <>
            <Table label="events" columns={["Event", "Time", "Type", "Detail"]}>
              {events.map(row)}
            </Table>
            <Pager pages={pages} next={next} />
          </>
        )}
      </Loaded>
    </Card>
  );
}

function Details({ event }: { event: HistoryEvent }) {
  // Members such as `inputDetails` only say that nothing was cut off.
  const members = Object.entries(detailsOf(event)).filter(([name]) => !name.endsWith("Details"));
  const isLong = ([name, value]: [string, unknown]) => DOCUMENTS.includes(name) || typeof value === "object";
  const facts = members.filter((member) => !isLong(member)).map(([name, value]) => [name, `${value}`]);
  return (
    <div>
      <Facts
        of={{
          time: new Date(event.timestamp * 1000).toJSON(),
          "follows event": event.previousEventId || undefined,
          ...Object.fromEntries(facts),
        }}
      />
      {members.filter(isLong).map(([name, value]) => (
        <Text key={name} title={name} text={typeof value === "string" ? value : stringify(value)} />
      ))}
    </div>
  );
}

/** An event has at most one object, whose name depends on its type. */
export function detailsOf(event: HistoryEvent): Record<string, unknown> {
  return (Object.values<unknown>(event).find((member) => typeof member === "object") ?? {}) as Record<string, unknown>;
}
