// Traces, and the space-time diagrams of their steps. A diagram comes from a node, or from a file that a command wrote.

import type * as api from "./schema";

/** How many steps are drawn at a time. */
export const WINDOW_STEPS = 200;
const FILE_BYTES_MAX = 200 * 1024 * 1024;
const KINDS = ["start", "send", "receive", "lose", "alarm", "sync", "crash", "note"] as const;

export type Trace = api.TraceRow;
export type Traces = api.TraceList;
export type Requests = api.RequestList;
export type Step = api.Step;
export type Diagram = api.Excerpt;

export type Relation = "chosen" | "past" | "future" | "concurrent";

/** What `step` is to `chosen`. Their clocks also count news that went through steps which are not drawn. */
export function relation(step: Step, chosen: Step): Relation {
  const knows = (later: Step, earlier: Step) => (later.clock?.[earlier.line] ?? 0) >= earlier.number;
  if (step === chosen) return "chosen";
  if (knows(chosen, step)) return "past";
  return knows(step, chosen) ? "future" : "concurrent";
}

export async function readDiagram(file: File): Promise<Diagram> {
  if (file.size > FILE_BYTES_MAX) throw new Error("it is too large");
  const content = JSON.parse(await file.text());
  const diagram: Diagram = content?.diagram ?? content;
  const isText = (text: unknown = "") => typeof text === "string";
  const fits = (step: Step, at: number) =>
    step.number > (diagram.steps[at - 1]?.number ?? 0) &&
    KINDS.includes(step.kind) &&
    [step.line, step.peer ?? 0].every((line) => diagram.lines[line]) &&
    [step.label, step.detail].every(isText);
  const isDiagram =
    diagram?.step_count >= 0 &&
    [diagram.title, diagram.broken?.claim].every(isText) &&
    diagram.lines?.every(({ name, about }) => name && [name, about].every(isText)) &&
    diagram.steps?.every(fits);
  if (!isDiagram) throw new Error("it holds no diagram");
  return diagram;
}

/** The steps of a file from `first` on, with their clocks. Without `first`: those that lead to the broken claim, or the first ones. */
export function excerpt(whole: Diagram, first: number, hasHeartbeats: boolean): Diagram {
  const breaks = whole.broken?.step;
  const wanted = whole.steps.filter(
    ({ number, is_heartbeat }) => number >= first && (hasHeartbeats || !is_heartbeat || number === breaks),
  );
  const start = first ? 0 : Math.max(wanted.findIndex(({ number }) => number === breaks) + 1 - WINDOW_STEPS, 0);
  const shown = wanted.slice(start, start + WINDOW_STEPS);
  const [from, to] = [shown[0]?.number ?? 0, shown.at(-1)?.number ?? 0];

  const newest: number[][] = [];
  const clocks = new Map<number | undefined, number[]>();
  for (const { number, line, kind, sent } of whole.steps.filter(({ number }) => number >= from && number <= to)) {
    const told = kind === "receive" ? clocks.get(sent) : undefined;
    const clock = whole.lines.map((_, at) =>
      at === line ? number : Math.max(newest[line]?.[at] ?? 0, told?.[at] ?? 0),
    );
    newest[line] = clock;
    clocks.set(number, clock);
  }
  const steps = shown.map((step) => ({ clock: clocks.get(step.number), ...step }));
  return { ...whole, steps, more: wanted[start + WINDOW_STEPS]?.number };
}
