// How services, targets and groups show their states and figures.

import { Fragment } from "preact";
import { type Figures, PROXIES_PREFIX, type States } from "../../api/services";
import { duration, rounded } from "../../format";
import { Badge, Notice, type Tone } from "../../parts/basics";

export const FIGURES = ["#Requests/s", "#Errors", "#p50", "#p99"];
const TONES: Record<string, Tone> = {
  up: "good",
  starting: "info",
  "not-ready": "warning",
  ejected: "error",
  down: "error",
};

const PENDING_PAUSE_MS = 100;

/** The pause between two requests. It is short while the node waits for its first reports, which would otherwise show a whole pause late. */
export function pauseOf(usualMs: number) {
  return (answer?: { pending: boolean }) => (answer?.pending ? PENDING_PAUSE_MS : usualMs);
}

/** The time that the figures cover. */
export function Period({ seconds, isMeasuring }: { seconds?: number; isMeasuring?: boolean }) {
  if (isMeasuring) return <span class="quiet">Measuring…</span>;
  return seconds ? <span class="quiet">last {duration(Math.max(Math.round(seconds), 1) * 1000)}</span> : null;
}

export function latency(ms?: number | null): string {
  return typeof ms === "number" ? `${ms < 1 ? ms.toFixed(2) : rounded(ms)} ms` : "–";
}

/** A few errors do not round to none. The space after `<` does not break, so a chart takes it as part of the number. */
export function percentage(percent: number): string {
  return `${percent > 0 && percent < 0.1 ? "<\u00a00.1" : rounded(percent)} %`;
}

export function FigureCells({ of }: { of?: Figures }) {
  const percent = of?.requests ? (100 * Number(of.errors)) / Number(of.requests) : undefined;
  return (
    <>
      <td class="number">{of ? rounded(Number(of.requests_per_second)) : "–"}</td>
      <td class={percent ? "number failing" : "number"}>{percent === undefined ? "–" : percentage(percent)}</td>
      <td class="number">{latency(of?.p50_ms)}</td>
      <td class="number">{latency(of?.p99_ms)}</td>
    </>
  );
}

export function StateBadges({ states, text }: { states: States; text: (state: string, amount: number) => string }) {
  return (
    <>
      {Object.entries(states).map(([state, amount]) => (
        <Fragment key={state}>
          <Badge tone={TONES[state]}>{text(state, amount)}</Badge>{" "}
        </Fragment>
      ))}
    </>
  );
}

export function NoFigures() {
  return <Notice tone="plain">Health and figures need the permission to read the prefix {PROXIES_PREFIX}.</Notice>;
}
