// The graph of a state machine or an execution. The node has laid it out; this only draws it, in the colours of the theme.

import type { Box, Graph } from "../../api/workflows";
import { tone } from "./parts";

/** A wide graph shrinks to this share of its size, and then scrolls. */
const SCALE_MIN = 0.7;
/** So that colour is not the only sign of a mark. */
export const SIGNS: Record<string, string> = {
  active: "▸",
  parked: "!",
  compensated: "↺",
  failed: "✕",
  aborted: "–",
  succeeded: "✓",
};

interface Choice {
  chosen?: string;
  onChoose?: (state?: string) => void;
}

export function Picture({ graph: { width, height, boxes, edges }, ...choice }: Choice & { graph: Graph }) {
  const kindOf = (edge: Graph["edges"][0]) => (edge.taken ? (edge.isError ? "error" : "info") : "plain");
  return (
    // biome-ignore lint/a11y/noNoninteractiveTabindex: the keyboard scrolls a large graph
    <div class="graph" tabIndex={0}>
      <svg viewBox={`0 0 ${width} ${height}`} style={{ minWidth: `${width * SCALE_MIN}px`, maxWidth: `${width}px` }}>
        <title>States and transitions</title>
        {["plain", "info", "error"].map((kind) => (
          <marker
            key={kind}
            id={kind}
            class={kind}
            refX={7}
            refY={4}
            markerWidth={8}
            markerHeight={8}
            markerUnits="userSpaceOnUse"
            orient="auto"
          >
            <path d="M0 0l8 4-8 4z" />
          </marker>
        ))}
        {boxes.map((box, at) => (
          <Shape key={at} box={box} {...choice} />
        ))}
        {edges.map((edge, at) => (
          <path
            key={at}
            class={`edge ${kindOf(edge)}`}
            d={edge.path}
            stroke-dasharray={edge.isError ? "5 3" : undefined}
            marker-end={`url(#${kindOf(edge)})`}
          />
        ))}
        {edges.map(
          ({ label }, at) =>
            label && (
              <text key={at} class="label" x={label.x} y={label.y + 12}>
                {label.text}
              </text>
            ),
        )}
      </svg>
    </div>
  );
}

function Shape({ box, chosen, onChoose }: Choice & { box: Box }) {
  const { type, state, x, y, width, height, mark } = box;
  const middle = x + width / 2;
  const radius = /Start|End|Choice|Succeed|Fail/.test(type) ? height / 2 : 7;
  const frame = { x, y, width, height, rx: radius };
  if (type === "Branch") return <rect class="branch" {...frame} />;
  if (state === undefined) {
    return (
      <g class="terminal">
        <rect {...frame} />
        <text x={middle} y={y + 17}>
          {type}
        </text>
      </g>
    );
  }
  const counts = Object.entries(box.counts ?? {});
  const isSingle = counts.length === 1 && counts[0]?.[1] === 1;
  const toggle = () => onChoose?.(state === chosen ? undefined : state);
  const onKeyDown = (event: KeyboardEvent) => {
    if (event.key !== "Enter" && event.key !== " ") return;
    event.preventDefault();
    toggle();
  };
  const button = onChoose && {
    role: "button" as const,
    tabindex: 0,
    "aria-label": `${state}: ${mark ?? "not reached"}`,
    "aria-pressed": state === chosen,
    onClick: toggle,
    onKeyDown,
  };
  let right = x + width + 6;
  return (
    <g class={`state ${mark ? tone(mark) : ""}`}>
      <rect {...frame} {...button} />
      <text class="name" x={middle} y={y + 20}>
        {state}
      </text>
      <text x={middle} y={y + 35}>
        {box.notes}
      </text>
      {counts.map(([its, amount]) => {
        const text = isSingle ? (SIGNS[its] ?? "") : `${SIGNS[its]} ${amount}`;
        const room = 11 + 6 * text.length;
        right -= room + 2;
        return (
          <g key={its} class={`count ${tone(its)}`}>
            <title>{`${amount} ${its}`}</title>
            <rect x={right + 2} y={y - 11} width={room} height={17} rx={8.5} />
            <text x={right + 2 + room / 2} y={y + 1.5}>
              {text}
            </text>
          </g>
        );
      })}
    </g>
  );
}
