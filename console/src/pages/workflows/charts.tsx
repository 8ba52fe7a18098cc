// How a state machine has fared lately, computed from the list of its executions.
//
// Rejected: the nodes' metrics. They have no past, and each node counts only its own steps.

import { useState } from "preact/hooks";
import { frugal, load, type Paged, path, type Summary } from "../../api/workflows";
import { count, duration } from "../../format";
import { Card, Loaded, type Tone } from "../../parts/basics";
import { Chart } from "../../parts/chart";
import { usePoll } from "../../poll";
import { time } from "./parts";

const EXECUTIONS_MAX = 1000;
const INTERVAL_COUNT = 60;
/** In seconds. */
const PERIODS = { "Last hour": 3600, "Last 24 hours": 86_400, "Last 7 days": 604_800 };

const having =
  (...statuses: string[]) =>
  (some: Summary[]) =>
    some.filter(({ status }) => statuses.includes(status)).length;

function medianMs(some: Summary[]): number | undefined {
  const all = some.flatMap(({ startDate, stopDate }) => (stopDate ? 1000 * (stopDate - startDate) : []));
  return all.sort((one, other) => one - other)[all.length >> 1];
}

const CHARTS: [string, Tone, (amount: number) => string, (some: Summary[]) => number | undefined][] = [
  ["Started", "info", count, (some) => some.length],
  ["Succeeded", "good", count, having("SUCCEEDED")],
  ["Failed or timed out", "error", count, having("FAILED", "TIMED_OUT")],
  ["Median duration", "info", duration, medianMs],
];

export function Charts({ machine }: { machine: string }) {
  const [period, setPeriod] = useState(PERIODS["Last hour"]);
  const [pointed, setPointed] = useState<number>();
  const list = path(["executions"], { machine, since: `${period}s`, limit: `${EXECUTIONS_MAX}` });
  const polled = usePoll(
    list,
    5000,
    frugal((signal) => load<Paged<"executions", Summary>>(list, signal)),
  );
  const { executions = [], next } = polled.value ?? {};
  // The list has the newest first. If it is not whole, the axis covers only the time that it does.
  const end = Math.max(Date.now() / 1000, executions[0]?.startDate ?? 0);
  const begin = (next && executions.at(-1)?.startDate) || end - period;
  const interval = (end - begin) / INTERVAL_COUNT || 1;
  const groups = Array.from({ length: INTERVAL_COUNT }, (): Summary[] => []);
  for (const one of executions) {
    const at = Math.floor((one.startDate - begin) / interval);
    groups[Math.min(Math.max(at, 0), INTERVAL_COUNT - 1)]?.push(one);
  }
  const whole = next ? `only the newest ${count(executions.length)}, since ${time(begin)}` : "by the time of the start";
  const tools = (
    <>
      <span class="quiet">
        {pointed === undefined ? whole : `${duration(1000 * interval)} from ${time(begin + pointed * interval)}`}
      </span>
      <select
        aria-label="Period of the charts"
        value={period}
        onChange={(event) => setPeriod(+event.currentTarget.value)}
      >
        {Object.entries(PERIODS).map(([text, seconds]) => (
          <option key={text} value={seconds}>
            {text}
          </option>
        ))}
      </select>
    </>
  );
  return (
    <Card title="Figures" tools={tools}>
      <Loaded from={polled}>
        {() => (
          <div class="charts outcomes">
            {CHARTS.map(([title, tone, format, figureOf]) => (
              <div key={title} class={tone}>
                <Chart
                  {...{ title, format, pointed }}
                  series={[{ node: 1, values: groups.map(figureOf) }]}
                  overall={figureOf(executions)}
                  figure="highest"
                  marks={[]}
                  onPoint={setPointed}
                />
              </div>
            ))}
          </div>
        )}
      </Loaded>
    </Card>
  );
}
