// The conditions of a route, and the rules of a service or a route under the names that they have in a file.
//
// Others may see the screen, so what may be a secret shows only in the editor: the hashes of passwords, the values of headers that the
// proxy adds to a request, and what a route expects under a name like `token`.

import type { Route, Rules } from "../../api/services";

const HIDDEN = "(hidden)";
const SECRET_NAME = /auth|cookie|credential|key|pass|secret|session|signature|token/i;
const ONLY_VARIABLES = /^(\{\w+\})*$/;

export function conditions(route: Route): string {
  const { host = "", methods = [], path = "", pattern } = route;
  const expected = (kind: string, sign: string, table: Record<string, string> = {}) =>
    Object.entries(table).map(([name, value]) => `${kind}${name}${sign}${SECRET_NAME.test(name) ? HIDDEN : value}`);
  const all = [
    [methods].flat().join(" or "),
    [host]
      .flat()
      .map((name) => name + path)
      .join(" or "),
    pattern && `~ ${pattern}`,
    ...expected("", ": ", route.headers),
    ...expected("", " ~ ", route.header_patterns),
    ...expected("cookie ", " ~ ", route.cookie_patterns),
    ...expected("?", "=", route.query),
  ];
  return all.filter(Boolean).join(", ") || "everything";
}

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
  const shown = name === "request_headers" ? concealed : (value: unknown) => value;
  return entries(rule).map(([header, value]) => `${header}: ${value === false ? "(removed)" : text(shown(value))}`);
}

/** The same shape, without the texts that the user has written. */
function concealed(value: unknown): unknown {
  if (typeof value === "string") return ONLY_VARIABLES.test(value) ? value : HIDDEN;
  if (typeof value !== "object") return value;
  return Object.fromEntries(entries(value).map(([key, inner]) => [key, concealed(inner)]));
}

const TEXT_LENGTH_MAX = 120;

function text(value: unknown): string {
  if (Array.isArray(value)) return value.map(text).join(", ");
  if (typeof value === "object" && value) {
    const shown = (key: string, inner: unknown) =>
      key === "users" ? entries(inner).map(([user]) => user) : key === "headers" ? concealed(inner) : inner;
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
