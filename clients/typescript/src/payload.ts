// The JSON of a task's input and result, in which no digit is lost.
//
// | JSON                                           | JavaScript   |
// |------------------------------------------------|--------------|
// | a whole number beyond ±(2^53 − 1), in digits   | `bigint`     |
// | another number that a `number` would change    | `LongNumber` |
//
// Node 20 neither shows a reviver the digits of a number nor lets a replacer write them. So such a number passes
// through the built-in functions as a string with a random mark. Text without long numbers is parsed as it is.
// Rejected: a parser written in JavaScript, which every payload would pay for.

import { randomUUID } from "node:crypto";
import { isObject } from "./errors.js";

const MARK = randomUUID();
const MARKED = new RegExp(`"${MARK}([^"]*)"`, "g");
/** A `number` keeps 15 digits, if the exponent has two digits at most. */
const MAY_BE_LONG = /\d[\d.]{15}|\d[eE][+-]?\d{3}/;
const STRING_OR_NUMBER = /"[^"\\]*(?:\\.[^"\\]*)*"|-?\d[\d.eE+-]*/g;
const NUMBER = /^-?(0|[1-9]\d*)(?:\.(\d+))?(?:[eE]([+-]?\d+))?$/;
const WHOLE = /^-?\d+$/;

/** A number with more digits than a `number` has. It is written as it came, and arithmetic gives ordinary numbers. */
export class LongNumber {
  /** The number as JSON, such as `0.10000000000000000001`. */
  readonly digits: string;

  constructor(digits: string) {
    if (!NUMBER.test(digits)) throw new RangeError(`${digits} is no number in JSON`);
    this.digits = digits;
  }

  valueOf(): number {
    return Number(this.digits);
  }

  toString(): string {
    return this.digits;
  }
}

/** Like `JSON.parse`, with the types of the table. */
export function parsePayload(text: string): unknown {
  const plain = JSON.parse(text);
  if (!MAY_BE_LONG.test(text)) return plain;
  const marked = text.replace(STRING_OR_NUMBER, (token) => (isLong(token) ? `"${MARK}${token}"` : token));
  return marked.length === text.length ? plain : JSON.parse(marked, revive);
}

/**
 * Like `JSON.stringify`, with the types of the table, and `null` for `undefined`. Throws a `TypeError` for what
 * `JSON.stringify` would change silently: NaN, the infinities, an invalid date, a function, half of a surrogate pair,
 * and an instance of a class without `toJSON`, such as a `Map`, an `Error` or a promise.
 */
export function stringifyPayload(value: unknown): string {
  const text = JSON.stringify(value, replace) ?? "null";
  return text.includes(MARK) ? text.replace(MARKED, "$1") : text;
}

function isLong(token: string): boolean {
  if (token.startsWith('"')) return false;
  const number = Number(token);
  if (WHOLE.test(token)) return !Number.isSafeInteger(number);
  return !Number.isFinite(number) || magnitudeOf(token) !== magnitudeOf(String(number));
}

/** The same text for all ways to write a number, apart from its sign. */
function magnitudeOf(token: string): string {
  const [, whole = "", fraction = "", exponent = "0"] = NUMBER.exec(token) ?? [];
  const digits = (whole + fraction).replace(/^0+/, "");
  let length = digits.length;
  while (digits[length - 1] === "0") length--;
  return length ? `${digits.slice(0, length)}e${Number(exponent) - fraction.length + digits.length}` : "0";
}

function revive(_name: string, value: unknown): unknown {
  if (typeof value !== "string" || !value.startsWith(MARK)) return value;
  const digits = value.slice(MARK.length);
  return WHOLE.test(digits) ? BigInt(digits) : new LongNumber(digits);
}

function replace(this: Record<string, unknown>, name: string, value: unknown): unknown {
  if (typeof value === "bigint" || value instanceof LongNumber) return MARK + value.toString();
  if (typeof value === "number" && !Number.isFinite(value)) throw new TypeError(`${value} is no number in JSON`);
  if (typeof value === "function" || typeof value === "symbol") throw new TypeError(`a ${typeof value} has no JSON`);
  if (value === null && this[name] instanceof Date) throw new TypeError("an invalid date has no JSON");
  if (isObject(value) && !isPlain(value)) {
    throw new TypeError(
      `the class ${value.constructor?.name} has no JSON: use a plain object or array, or give it \`toJSON\``,
    );
  }
  if (!name.isWellFormed() || (typeof value === "string" && !value.isWellFormed())) {
    throw new TypeError("a string has half of a surrogate pair");
  }
  return value;
}

/** Also in another realm, such as that of a test runner. */
function isPlain(value: object): boolean {
  const prototype = Object.getPrototypeOf(value);
  return Array.isArray(value) || !prototype || !Object.getPrototypeOf(prototype);
}
