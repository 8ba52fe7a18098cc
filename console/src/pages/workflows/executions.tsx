// The executions of all state machines, of one, or of a map run: found, counted, and stopped or redriven together.

import { useState } from "preact/hooks";
import type { User } from "../../api/user";
import { countExecutions, findExecutions, frugal, PAGE_ROWS, path, type Summary, short } from "../../api/workflows";
import { count } from "../../format";
import { Card, Empty, Loaded, Table } from "../../parts/basics";
import { ChoiceFilter, TextFilter } from "../../parts/filter";
import { Pager, usePages } from "../../parts/pager";
import { usePoll } from "../../poll";
import { refine } from "../../route";
import { MapRun } from "./map-run";
import { Actions, here, Labels, Status, statusOf, time, tone, took } from "./parts";

export type Query = Record<string, string | undefined>;

export const STATUSES = ["running", "succeeded", "failed", "timed_out", "aborted"];
const REDRIVABLE = ["failed", "timed_out", "aborted", "parked"];
const CONCERNS: Record<string, { column: string; none: string } | undefined> = {
  parked: { column: "Parked because", none: "No execution is parked" },
  stuck: { column: "Stuck because", none: "No execution is stuck" },
};
const AGES: [string, string][] = [
  ["", "Any time"],
  ["15m", "Last 15 minutes"],
  ["1h", "Last hour"],
  ["24h", "Last 24 hours"],
  ["7d", "Last 7 days"],
];
/** The parameters that match a name. The last one has no index. */
const MATCHES = { name_prefix: "Name begins with", name_exact: "Name is", name: "Name contains" };

export function Executions({ user, query }: { user: User; query: Query }) {
  const { view, machine, map_run, since, status, error } = query;
  const matches = Object.keys(MATCHES);
  const match = matches.find((its) => query[its]) ?? matches.find((its) => its === query.match) ?? "name_prefix";
  const name = query[match];
  // The field holds a local time.
  const until = query.until && new Date(query.until).toJSON();
  // The node refuses a label that is still being typed.
  const label = query.label?.match(/^[^=]+=.+/)?.[0];
  const filter = { machine, map_run, [match]: name, since, until, error, label };
  const pages = usePages(path(["executions"], { ...filter, status, limit: `${PAGE_ROWS}` }));
  const polled = usePoll(
    pages.path,
    1000,
    frugal((signal) => findExecutions(pages.path, signal)),
  );
  const [chosen, setChosen] = useState({ on: "", all: [] as Summary[] });
  const rows = polled.value?.executions ?? [];
  // An execution stays chosen when newer ones push it off the page.
  const current = (old: Summary) => rows.find((row) => row.executionArn === old.executionArn) ?? old;
  const all = chosen.on === pages.path ? chosen.all.map(current) : [];
  const choose = (all: Summary[]) => setChosen({ on: pages.path, all });
  const concern = CONCERNS[status ?? ""];
  const hasOneMachine = Boolean(machine || map_run);

  const tools = (
    <>
      {all.length > 0 && <span class="quiet">{all.length} selected</span>}
      <Actions
        user={user}
        all={all}
        redrivable={all.filter((one) => REDRIVABLE.includes(statusOf(one)))}
        onDone={() => choose([])}
      />
      {rows.length > 0 && (
        <button type="button" onClick={() => choose(all.length > 0 ? [] : rows)}>
          {all.length > 0 ? "Select none" : "Select page"}
        </button>
      )}
    </>
  );
  const row = (one: Summary) => {
    const toggle = () => choose(all.includes(one) ? all.filter((other) => other !== one) : [...all, one]);
    const owner = short(one.stateMachineArn);
    return (
      <tr key={one.executionArn}>
        {/* The names of a map run's children differ only at their ends. */}
        <th scope="row" class={map_run ? "wraps" : "cut"}>
          <input type="checkbox" aria-label={`Select ${one.name}`} checked={all.includes(one)} onChange={toggle} />
          <a href={here({ execution: short(one.executionArn) })}>{one.name}</a>
          <Labels of={one} />
        </th>
        {!hasOneMachine && <td>{owner.includes("/") ? owner : <a href={here({ machine: owner })}>{owner}</a>}</td>}
        <td class={concern && "wraps"}>
          {concern ? (one.stuck ?? one.compensation)?.reason : <Status of={statusOf(one)} />}
          {!concern && one.error && (
            <a class="error-name" title={one.error} href={here({ ...query, error: one.error })}>
              {one.error}
            </a>
          )}
        </td>
        <td class="number">{time(one.startDate)}</td>
        <td class="number">{took(one)}</td>
      </tr>
    );
  };
  const columns = [
    "Execution",
    ...(hasOneMachine ? [] : ["Machine"]),
    concern?.column ?? "Status",
    "#Started",
    "#Took",
  ];
  return (
    <>
      {view === "parked" ? (
        <p class="quiet">
          These compensations wait for a person. Select one, and either remove the cause and <b>redrive</b> it, or undo
          the step yourself and <b>skip</b> it.
        </p>
      ) : view === "stuck" ? (
        <p class="quiet">These executions have made no progress for a long time. They go on when the cause is gone.</p>
      ) : (
        <>
          {map_run && <MapRun arn={map_run} />}
          <Counts of={path(["executions", "count"], filter)} status={status} />
          <div class="toolbar search">
            <select
              aria-label="Match"
              value={match}
              onChange={({ currentTarget: { value } }) => refine({ [match]: "", [value]: name, match: value })}
            >
              {Object.entries(MATCHES).map(([its, text]) => (
                <option key={its} value={its}>
                  {text}
                </option>
              ))}
            </select>
            <TextFilter name={match} label="Name" />
            <TextFilter name="error" label="Error" hint="Error is" />
            <TextFilter name="label" label="Label" hint="label=value" />
            <ChoiceFilter name="since" label="Started" options={AGES} />
            <label class="until quiet">
              until
              <input
                type="datetime-local"
                value={query.until ?? ""}
                onChange={(event) => refine({ until: event.currentTarget.value })}
              />
            </label>
          </div>
          {query.label && !label && <p class="quiet">A label narrows the list once it has the form label=value.</p>}
        </>
      )}
      <Card title={map_run ? "Children of the map run" : "Executions"} tools={tools}>
        <Loaded from={polled}>
          {({ next }) => (
            <>
              {rows.length > 0 ? (
                <Table label="executions" stacks columns={columns}>
                  {rows.map(row)}
                </Table>
              ) : concern ? (
                <Empty title={concern.none} />
              ) : name || since || until || status || error || label ? (
                <Empty title="No execution matches">{next && "Older ones are on the next page."}</Empty>
              ) : (
                <Empty title="There is no execution" command={`quorate workflow start ${machine ?? "MACHINE"}`}>
                  Start one on the page of its <a href={here({ view: "machines" })}>state machine</a>, or with:
                </Empty>
              )}
              <Pager pages={pages} next={next} />
            </>
          )}
        </Loaded>
      </Card>
    </>
  );
}

export function useCounts(of: string) {
  return usePoll(
    of,
    2000,
    frugal((signal) => countExecutions(of, signal)),
  ).value;
}

function Counts({ of, status }: { of: string; status?: string }) {
  const counted = useCounts(of);
  const sums = counted?.sums.get("") ?? {};
  const total = Object.values(sums).reduce((sum, amount) => sum + amount, 0);
  return (
    <div class="statuses">
      {["", ...STATUSES].map((its) => (
        <button
          key={its}
          type="button"
          class={tone(sums[its.toUpperCase()] ? its : "")}
          aria-pressed={its === (status ?? "")}
          onClick={() => refine({ status: its })}
        >
          <b>{counted ? count(its ? (sums[its.toUpperCase()] ?? 0) : total) + (counted.next ? "+" : "") : "…"}</b>{" "}
          {its.replace("_", " ") || "all"}
        </button>
      ))}
    </div>
  );
}
