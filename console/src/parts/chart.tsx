// A figure of several nodes over time. The scale begins at 0. Amounts that add up are stacked, and others are lines side by side.

const HEIGHT = 100;
/** The room above the highest value. */
const MARGIN = 8;
const HUE_COUNT = 6;

export interface Series {
  node: number;
  /** One for each time; `undefined` where nothing was measured. */
  values: (number | undefined)[];
}

interface Props {
  title: string;
  /** The number, a space, and the unit. */
  format: (amount: number) => string;
  series: Series[];
  /** The figure is the sum of the nodes' values, or the highest of them. */
  figure: "sum" | "highest";
  /** What is shown while the user points at nothing. By default the last figure. */
  overall?: number;
  /** Where something went wrong, as indexes of values. They may have a fraction. */
  marks: number[];
  /** The index of the values that the user points at. */
  pointed: number | undefined;
  onPoint: (at: number | undefined) => void;
}

/** The class that gives a node its colour. */
export function hue(node: number): string {
  return `hue-${(node - 1) % HUE_COUNT}`;
}

export function Chart({ title, format, series, figure, overall, marks, pointed, onPoint }: Props) {
  const last = (series[0]?.values.length ?? 2) - 1;
  const combined = (some: Series[]) =>
    Array.from({ length: last + 1 }, (_, at) => {
      const known = some.flatMap(({ values }) => values[at] ?? []);
      if (known.length === 0) return undefined;
      return figure === "sum" ? known.reduce((sum, value) => sum + value) : Math.max(...known);
    });
  const figures = combined(series);
  const peak = Math.max(...figures.map((value) => value ?? 0));
  const y = (value = 0) => (HEIGHT - 1 - (value / (peak || 1)) * (HEIGHT - MARGIN)).toFixed(1);
  const shown = pointed === undefined ? (overall ?? figures[last]) : figures[pointed];
  const [number, unit] = shown === undefined ? ["–"] : format(shown).split(" ");

  const point = (event: PointerEvent) => {
    const { left, width } = (event.currentTarget as Element).getBoundingClientRect();
    onPoint(Math.round(((event.clientX - left) / width) * last));
  };
  const shapes = series.map(({ node, values }, index) => {
    const tops = figure === "sum" ? combined(series.slice(0, index + 1)) : values;
    const below = figure === "sum" ? combined(series.slice(0, index)) : [];
    const edge = (run: number[], of: Series["values"]) => run.map((at) => `${at},${y(of[at])}`).join(" ");
    const lines = runs(values).map((run) => `M${edge(run, tops)}h0`);
    // In a stack, a node without a value has no height, so that no gap opens below the next one.
    const filled = runs(figure === "sum" ? figures : values);
    const areas = filled.map((run) => `M${edge(run, tops)} ${edge(run.toReversed(), below)}z`);
    return (
      <g key={node} class={hue(node)}>
        <path class="area" d={areas.join("")} />
        <path d={lines.join("")} />
      </g>
    );
  });

  return (
    <section class={`chart ${figure}`} aria-label={title}>
      <h3>{title}</h3>
      <p>
        <b>{number}</b> {unit}
        {pointed === undefined ? (
          <small>{peak > 0 && `peak ${format(peak)}`}</small>
        ) : (
          <small>
            {series.map(({ node, values: { [pointed]: value } }) => (
              <span key={node} class={`swatch ${hue(node)}`}>
                {value === undefined ? "–" : format(value).split(" ")[0]}
              </span>
            ))}
          </small>
        )}
      </p>
      <svg
        viewBox={`0 0 ${last} ${HEIGHT}`}
        preserveAspectRatio="none"
        aria-hidden="true"
        onPointerMove={point}
        onPointerLeave={() => onPoint(undefined)}
      >
        <path class="mark" d={marks.map((at) => `M${at.toFixed(1)},0V${HEIGHT}`).join("")} />
        {shapes.toReversed()}
        {pointed !== undefined && <path class="pointer" d={`M${pointed},0V${HEIGHT}`} />}
      </svg>
    </section>
  );
}

/** The indexes of the known values, in runs without a gap. */
function runs(values: Series["values"]): number[][] {
  const all: number[][] = [];
  values.forEach((value, at) => {
    if (value === undefined) return;
    if (values[at - 1] === undefined) all.push([]);
    all.at(-1)?.push(at);
  });
  return all;
}
