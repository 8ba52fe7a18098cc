// The JSON of a task's input and result, in which no digit is lost.
//
// | JSON                                           | JavaScript   |
// |------------------------------------------------|--------------|
// | a whole number beyond ±(2^53 − 1), in digits   | `bigint`     |
// | another number that a `number` would change    | `LongNumber` |
//
// A reviver slows the parser down, so text without long numbers is parsed without one.

import { isObject } from "./errors.js";

/** A `number` keeps 15 digits, if the exponent has two digits at most. */
const MAY_BE_LONG = /\d[\d.]{15}|\d[eE][+-]?\d{3}/;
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
  return JSON.parse(text, MAY_BE_LONG.test(text) ? revive : undefined);
}

/**
 * Like `JSON.stringify`, with the types of the table, and `null` for `undefined`. Throws a `TypeError` for what
 * `JSON.stringify` would change silently: NaN, the infinities, an invalid date, a function, half of a surrogate pair,
 * and an instance of a class without `toJSON`, such as a `Map`, an `Error` or a promise.
 */
export function stringifyPayload(value: unknown): string {
  return JSON.stringify(value, replace) ?? "null";
}

/** The same text for all ways to write a number, apart from its sign. */
function magnitudeOf(token: string): string {
  const [, whole = "", fraction = "", exponent = "0"] = NUMBER.exec(token) ?? [];
  const digits = (whole + fraction).replace(/^0+/, "");
  let length = digits.length;
  while (digits[length - 1] === "0") length--;
  return length ? `${digits.slice(0, length)}e${Number(exponent) - fraction.length + digits.length}` : "0";
}

function revive(_name: string, value: unknown, context?: { source?: string }): unknown {
  const digits = context?.source;
  if (typeof value !== "number" || digits === undefined) return value;
  if (WHOLE.test(digits)) return Number.isSafeInteger(value) ? value : BigInt(digits);
  return Number.isFinite(value) && magnitudeOf(digits) === magnitudeOf(String(value)) ? value : new LongNumber(digits);
}

function replace(this: Record<string, unknown>, name: string, value: unknown): unknown {
  if (typeof value === "bigint" || value instanceof LongNumber) return JSON.rawJSON(value.toString());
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
