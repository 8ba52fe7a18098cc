// The lines in which two values differ, by their longest common subsequence.

import { useMemo } from "preact/hooks";
import { type Bytes, shownAlike } from "../bytes";
import { count } from "../format";

const CONTEXT_LINES = 3;
const LINES_SHOWN_MAX = 2000;
/** If the table would be larger, all lines between the first and the last difference count as replaced. */
const CELLS_MAX = 4_000_000;

interface Line {
  Tag: "span" | "del" | "ins";
  text: string;
}

/** Without `before` there was no value, and without `after` there is none. */
export function Difference({ before, after }: { before?: Bytes; after?: Bytes }) {
  const lines = useMemo(() => {
    const [old = [], now = []] = shownAlike(before, after).map((text) => text?.split("\n"));
    return folded(compare(old, now));
  }, [before, after]);
  return (
    // biome-ignore lint/a11y/noNoninteractiveTabindex: the keyboard scrolls a long difference
    <pre class="difference" tabIndex={0}>
      {lines.slice(0, LINES_SHOWN_MAX).map(({ Tag, text }, at) => (
        <Tag key={at}>{text}</Tag>
      ))}
      {lines.length > LINES_SHOWN_MAX && <span>… {count(lines.length - LINES_SHOWN_MAX, "more line")}</span>}
    </pre>
  );
}

function compare(before: string[], after: string[]): Line[] {
  const shorter = Math.min(before.length, after.length);
  let [head, tail] = [0, 0];
  while (head < shorter && before[head] === after[head]) head++;
  while (head + tail < shorter && before.at(-1 - tail) === after.at(-1 - tail)) tail++;
  const middle = align(before.slice(head, before.length - tail), after.slice(head, after.length - tail));
  return [...tagged("span", before.slice(0, head)), ...middle, ...tagged("span", before.slice(before.length - tail))];
}

function align(before: string[], after: string[]): Line[] {
  const width = after.length + 1;
  const cells = (before.length + 1) * width;
  if (cells > CELLS_MAX) return [...tagged("del", before), ...tagged("ins", after)];

  // How many lines the rests from `row` and from `column` on have in common.
  const table = new Uint16Array(cells);
  const common = (row: number, column: number) => table[row * width + column] ?? 0;
  for (let row = before.length - 1; row >= 0; row--) {
    for (let column = after.length - 1; column >= 0; column--) {
      const without = Math.max(common(row + 1, column), common(row, column + 1));
      table[row * width + column] = before[row] === after[column] ? common(row + 1, column + 1) + 1 : without;
    }
  }

  const lines: Line[] = [];
  let [row, column] = [0, 0];
  while (row < before.length && column < after.length) {
    if (before[row] === after[column]) {
      lines.push({ Tag: "span", text: before[row++] ?? "" });
      column++;
    } else if (common(row + 1, column) >= common(row, column + 1)) {
      lines.push({ Tag: "del", text: before[row++] ?? "" });
    } else {
      lines.push({ Tag: "ins", text: after[column++] ?? "" });
    }
  }
  return [...lines, ...tagged("del", before.slice(row)), ...tagged("ins", after.slice(column))];
}

function tagged(Tag: Line["Tag"], texts: string[]): Line[] {
  return texts.map((text) => ({ Tag, text }));
}

/** Puts one line of dots for each run of lines that are far from any difference. */
function folded(lines: Line[]): Line[] {
  const isNear = (at: number) =>
    lines.slice(Math.max(at - CONTEXT_LINES, 0), at + CONTEXT_LINES + 1).some((line) => line.Tag !== "span");
  if (lines.every((line) => line.Tag === "span")) return tagged("span", ["(the value is the same)"]);
  return lines.flatMap((line, at) => {
    if (isNear(at)) return [line];
    return at === 0 || isNear(at - 1) ? tagged("span", ["…"]) : [];
  });
}
