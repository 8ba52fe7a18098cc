// The figures of the nodes in the last minutes. After the first answer, a page asks only for the samples that are later than its cursor.

import { get } from "./http";
import type * as api from "./schema";

/** As many as a node keeps. */
const SAMPLES_MAX = 150;
/** A chart of a cluster that has just started is this wide. */
const SAMPLES_MIN = 10;
/** The charts wait this many intervals for the newest sample of a node, so that a sum does not lack it. */
const LATE_INTERVALS_MAX = 2;

export type Percentiles = api.Percentiles;
export type Sample = api.Sample;
export type Figures = api.FigureList;

/** `path` is that of all nodes' figures, or of the serving node's. */
export async function loadFigures(path: string, signal: AbortSignal, last: Figures | undefined): Promise<Figures> {
  const answer = await get<Figures>(`${path}?after=${last?.cursor ?? ""}`, signal);
  const nodes = answer.nodes.map(({ node, samples }) => {
    const known = last?.nodes.find((one) => one.node === node)?.samples ?? [];
    const earlier = known.filter((sample) => sample.time_ms < (samples[0]?.time_ms ?? Infinity));
    return { node, samples: [...earlier, ...samples].slice(-SAMPLES_MAX) };
  });
  return { ...answer, nodes };
}

/** The samples on one axis of time: for each node and each time, its sample if it has one. */
export function aligned({ nodes, unanswered, now_ms, interval_ms }: Figures) {
  const answering = nodes.filter(({ node }) => !unanswered.some((silent) => silent.node === node));
  const newest = answering.flatMap(({ samples }) => samples.at(-1)?.time_ms ?? []);
  const present = now_ms - (now_ms % interval_ms);
  const end = Math.max(Math.min(...newest, present), present - LATE_INTERVALS_MAX * interval_ms);
  const oldest = Math.min(...nodes.flatMap(({ samples }) => samples[0]?.time_ms ?? []), end);
  const length = Math.min(Math.max((end - oldest) / interval_ms + 1, SAMPLES_MIN), SAMPLES_MAX);
  const times = Array.from({ length }, (_, at) => end - (length - 1 - at) * interval_ms);
  const rows = nodes.map(({ node, samples }) => {
    const byTime = new Map(samples.map((sample) => [sample.time_ms, sample]));
    return { node, samples: times.map((time) => byTime.get(time)) };
  });
  return { times, rows };
}
