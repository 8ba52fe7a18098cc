// The rules of a service or a route, one on each line, under the names that they have in a file.

import type { Rules } from "../../api/services";

export function RuleList({ rules = {} }: { rules?: Rules }) {
  return (
    <>
      {Object.entries(rules).flatMap(([name, rule]) =>
        lines(name, rule).map((line, at) => (
          <small key={`${name} ${at}`} class="rule">
            {name} <span class="mono">{line}</span>
          </small>
        )),
      )}
    </>
  );
}

/** Whether no request gets past these rules to a target. */
export function answers(rules: Rules = {}): boolean {
  return "redirect" in rules || "answer" in rules;
}

function lines(name: string, rule: unknown): string[] {
  if (name === "error_pages") return entries(rule).map(([status, page]) => `${status}: ${text(page)}`);
  if (!name.endsWith("_headers")) return [text(rule)];
  return entries(rule).map(([header, value]) => `${header}: ${value === false ? "(removed)" : text(value)}`);
}

const TEXT_LENGTH_MAX = 120;

function text(value: unknown): string {
  if (Array.isArray(value)) return value.map(text).join(", ");
  if (typeof value === "object" && value) {
    // The hashes of passwords are not for a screen.
    const shown = (key: string, inner: unknown) => (key === "users" ? entries(inner).map(([user]) => user) : inner);
    return entries(value)
      .map(([key, inner]) => `${key} ${text(shown(key, inner))}`)
      .join("; ");
  }
  const whole = String(value);
  return whole.length > TEXT_LENGTH_MAX ? `${whole.slice(0, TEXT_LENGTH_MAX)}…` : whole;
}

function entries(table: unknown): [string, unknown][] {
  return Object.entries(table ?? {});
}
