// A figure, and the line of its last values. The scale begins at 0.

import { SAMPLES_MAX } from "../api/metrics";
import { rounded } from "../format";

const HEIGHT = 40;

export function Trend({ title, unit, values }: { title: string; unit: string; values: (number | undefined)[] }) {
  const known = values.filter((value) => value !== undefined).slice(-SAMPLES_MAX);
  const now = known.at(-1);
  const peak = Math.max(...known, 0);
  const width = Math.max(known.length - 1, 1);
  const line = known.map((value, at) => `${at},${HEIGHT - 1 - (value / (peak || 1)) * (HEIGHT - 6)}`).join(" ");
  return (
    <section class="card trend" aria-label={title}>
      <h2>{title}</h2>
      <p>
        <b>{now === undefined ? "–" : rounded(now)}</b> {unit}
        {peak > 0 && <small>peak {rounded(peak)}</small>}
      </p>
      <svg viewBox={`0 0 ${width} ${HEIGHT}`} preserveAspectRatio="none" aria-hidden="true">
        <polygon points={`0,${HEIGHT} ${line} ${known.length - 1},${HEIGHT}`} />
        <polyline points={line} />
      </svg>
    </section>
  );
}
