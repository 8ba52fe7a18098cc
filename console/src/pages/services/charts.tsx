// Rate, errors and latency of a service over time. Nodes keep no past of these figures, so the page collects them while it is open.

import { useEffect, useState } from "preact/hooks";
import type { LiveService } from "../../api/services";
import { clock, duration, rounded } from "../../format";
import { Card, type Tone } from "../../parts/basics";
import { Chart } from "../../parts/chart";
import { latency, percentage } from "./figures";

const INTERVAL_MS = 1000;
const INTERVALS_MIN = 30;
const INTERVALS_MAX = 300;

/** The figures of the time from `fromMs` to `toMs`. */
interface Sample {
  fromMs: number;
  toMs: number;
  rate: number;
  errorPercent?: number;
  p50Ms?: number;
  p99Ms?: number;
}

const CHARTS: [title: string, Tone, format: (amount: number) => string, keyof Sample][] = [
  ["Requests", "info", (rate) => `${rounded(rate)} /s`, "rate"],
  ["Errors", "error", percentage, "errorPercent"],
  ["Latency, p50", "info", latency, "p50Ms"],
  ["Latency, p99", "info", latency, "p99Ms"],
];

export function Charts({ live }: { live?: LiveService }) {
  const [samples, setSamples] = useState<Sample[]>([]);
  const [pointed, setPointed] = useState<number>();
  useEffect(() => {
    const sample = live && sampleOf(live);
    const oldestMs = Date.now() - INTERVALS_MAX * INTERVAL_MS;
    if (sample) setSamples((last) => [...last.filter(({ toMs }) => toMs > oldestMs), sample]);
  }, [live]);

  // While figures come, the axis ends with the newest. Otherwise it goes on, so that old figures do not pass for present ones.
  const endMs = (live && sampleOf(live) && samples.at(-1)?.toMs) || Date.now();
  const collected = Math.ceil((endMs - (samples[0]?.toMs ?? endMs)) / INTERVAL_MS);
  const length = Math.min(Math.max(collected, INTERVALS_MIN), INTERVALS_MAX);
  const times = Array.from({ length: length + 1 }, (_, at) => endMs - (length - at) * INTERVAL_MS);
  const shown = times.map((time) => samples.find(({ fromMs, toMs }) => fromMs <= time && time <= toMs));
  const pointedTime = times[pointed ?? -1];
  const period = pointedTime
    ? `at ${clock(new Date(pointedTime))}`
    : `last ${duration(length * INTERVAL_MS)}, while this page is open`;
  return (
    <Card title="Figures" tools={<span class="quiet">{period}</span>}>
      <div class="charts outcomes">
        {CHARTS.map(([title, tone, format, figure]) => (
          <div key={title} class={tone}>
            <Chart
              {...{ title, format, pointed }}
              series={[{ node: 1, values: shown.map((sample) => sample?.[figure]) }]}
              figure="highest"
              marks={[]}
              onPoint={setPointed}
            />
          </div>
        ))}
      </div>
    </Card>
  );
}

/** A request that reached no target counts as an error. Without a report there is no sample, since the rate is unknown and not zero. */
function sampleOf({ seconds, figures, refused, proxies }: LiveService): Sample | undefined {
  if (!seconds || !proxies.some((proxy) => proxy.serves)) return undefined;
  const sum = (figure: "requests" | "errors") => Number(figures[figure]) + Number(refused);
  const requests = sum("requests");
  const toMs = Date.now();
  return {
    fromMs: toMs - 1000 * seconds,
    toMs,
    rate: requests / seconds,
    errorPercent: requests ? (100 * sum("errors")) / requests : undefined,
    p50Ms: figures.p50_ms ?? undefined,
    p99Ms: figures.p99_ms ?? undefined,
  };
}
