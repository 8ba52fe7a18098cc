// Answers as `quorate jsonata-worker` does, but with npm's jsonata: one line `[expression, bindings]` in, one line out.
// Each answer also has `Met`: the names of the known differences (see test_jsonata.py) whose cause came up during the evaluation.
const readline = require("node:readline");
const jsonata = require("jsonata");

let met = new Set();

const isAscii = (text) => !/[^\0-\x7f]/.test(text);

/** Whether a text begins with a day that no calendar has, or has the hour 24. */
function overflows(text) {
  const [, year, month, day] = /^(\d{4})-(\d\d)-(\d\d)/.exec(text) ?? [];
  return /T24:/.test(text) || month > 12 || (day !== undefined && new Date(Date.UTC(year, month - 1, day)).getUTCDate() !== Number(day));
}

/** A function, a difference, and the arguments for which the difference shows. */
const CALLS = [
  ["number", "loose numbers", (text) => typeof text === "string" && /^(\s+\d+|\d+\s+|\+\d+|-?\.\d+|-?\d+\.)$/.test(text)],
  ["base64encode", "base64", (text) => !isAscii(text)],
  ["base64decode", "base64", (text) => !isAscii(Buffer.from(text, "base64").toString("binary"))],
  ["toMillis", "impossible dates", overflows],
  ["toMillis", "fractions of seconds", (text, picture) => /\[f/.test(picture) && !/\.\d{3}\D/.test(text)],
  ["fromMillis", "fractions of milliseconds", (at, _, zone) => at % 1 !== 0 && at < 864e5 && Number.parseInt(zone) < 0],
  ["formatNumber", "invalid pictures", (_, picture) => picture === "#0#"],
  ["formatNumber", "irregular groups", (value, picture) => picture === "#,##,##0" && Math.abs(value) < 1e5],
  ["parseInteger", "hexadecimal integers", (text) => /^0x/.test(text)],
  ["fromMillis", "huge arguments", (at) => Math.abs(at) > 8e15],
  ["substring", "fractions of positions", (_, start, length) => start % 1 !== 0 && length !== undefined],
  ["spread", "nested arrays", (items) => Array.isArray(items) && items.some(Array.isArray)],
  ["power", "last digits", (base, exponent) => Math.abs(base ** exponent) > 2 ** 53],
  ["formatNumber", "last digits", (value) => /\.\d*(4999999|5000000)/.test(value)],
  ["formatBase", "last digits", (value) => Math.abs(value) > 2 ** 53],
];

async function watchCalls() {
  for (const [name, difference, shows] of CALLS) {
    const definition = await jsonata(`$${name}`).evaluate();
    const original = definition.implementation;
    definition.implementation = function (...values) {
      if (values[0] !== undefined && shows(...values)) met.add(difference);
      return original.apply(this, values);
    };
    // jsonata reads a function's parameters from these.
    Object.defineProperties(definition.implementation, { length: { value: original.length }, toString: { value: () => original.toString() } });
  }
}

class WatchedPattern extends RegExp {
  exec(text) {
    if (text === undefined || text === null) met.add("missing texts");
    return super.exec(text);
  }
}

/** Sees the value of each part of an expression. */
function watchValue(node, _input, _frame, result) {
  if (node.type === "partial") met.add("partial functions");
  if (node.type === "apply" && node.rhs.type === "function" && (node.rhs.predicate || node.rhs.group)) met.add("filters after a chain");
  if (node.type === "path" && node.steps[0].value === "[" && (node.steps[0].stages ?? node.steps[0].predicate)) met.add("filtered literals");
  if (node.value === "groups" && Array.isArray(result) && result.includes(undefined)) met.add("unmatched groups");
  for (const value of [result].flat()) {
    if (typeof value === "number" && !Number.isFinite(value)) met.add("not a number");
    if (typeof value === "number" && Math.abs(value) >= 1e15) met.add("huge formats");
    for (const text of [value, value?.match, ...(value?.groups ?? [])]) {
      if (typeof text === "string" && /\p{Surrogate}/u.test(text)) met.add("half characters");
    }
    const names = value?.constructor === Object ? Object.keys(value) : [];
    if (names.length > 1 && /^\d+$/.test(names[0])) met.add("order of fields");
  }
}

/** A workflow cannot pass on what JSON cannot express, so that counts as an error. */
function expressible(_name, value) {
  const isFunction = typeof value === "function" || value?._jsonata_function || value?._jsonata_lambda;
  if (isFunction || (typeof value === "number" && !Number.isFinite(value))) throw new RangeError("not JSON");
  return value;
}

async function answer(expression, bindings) {
  met = new Set();
  if (/#\$\w+(\[.*\])?\[\]/.test(expression)) met.add("arrays after an index"); // the parser forgets it
  if (/\*\*.*~> \|/.test(expression)) met.add("nested targets");
  try {
    const parsed = jsonata(expression, { RegexEngine: WatchedPattern });
    parsed.assign(Symbol.for("jsonata.__evaluate_exit"), watchValue);
    const value = await parsed.evaluate(undefined, bindings);
    return JSON.stringify({ Ok: value === undefined ? [] : [value], Met: [...met] }, expressible);
  } catch (error) {
    if (error.message === "Cannot read properties of undefined (reading '@')") met.add("empty groups");
    if (/^(func\.apply|comp) is not a function/.test(error.message)) met.add("functions in a last call");
    if (error.message?.startsWith("Cannot create property")) met.add("transformed scalars");
    return JSON.stringify({ Err: `${error.code ?? error.name}: ${error.message}`, Met: [...met] });
  }
}

(async () => {
  await watchCalls();
  for await (const line of readline.createInterface({ input: process.stdin })) {
    console.log(await answer(...JSON.parse(line)));
  }
})();
