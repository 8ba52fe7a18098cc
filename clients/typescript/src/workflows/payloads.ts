// The data of workflows and steps: JSON in which no digit is lost, and which a codec may keep from the cluster.
//
// The JSON is plain, so that other languages and people can read and write it. Rejected: marks for dates and `bigint`s,
// which only this package would know. `Received` tells the compiler what arrives instead, and `parse` restores the rest.

import { isObject, messageOf } from "../errors.js";
import { type LongNumber, parsePayload, stringifyPayload } from "../payload.js";

/** The only member of a payload that a codec has made. */
const ENCODED = "quorate/encoded";

/** Encrypts or compresses the data of workflows, so that the cluster never has them as they are. */
export interface Codec {
  /** It may give other bytes each time. */
  encode(data: Buffer): Uint8Array;
  decode(data: Buffer): Uint8Array;
}

/** Checks parsed JSON, and makes a value of it. It throws if the JSON does not fit. */
export type Parse<Value> = (json: unknown) => Value;

/**
 * A value after its way through JSON: a `Date` is a string, and a number that fits into a `number` is one. `undefined`
 * is `null`, unless it is a member of an object.
 */
export type Received<Value> = unknown extends Value ? Value : Value extends undefined ? null : ReceivedMember<Value>;

// biome-ignore lint/suspicious/noConfusingVoidType: it is the result of a function without one
type ReceivedMember<Value> = Value extends string | number | boolean | null | undefined | void
  ? Value
  : Value extends bigint | LongNumber
    ? Value | number | bigint
    : Value extends { toJSON(): infer Json }
      ? Json
      : Value extends (...parameters: never[]) => unknown
        ? undefined
        : Value extends readonly unknown[]
          ? { [At in keyof Value]: Received<Value[At]> }
          : Value extends object
            ? { [Name in keyof Value]: ReceivedMember<Value[Name]> }
            : Value;

/** Writes and reads the data of one app. */
export class Payloads {
  readonly #codec: Codec | undefined;

  constructor(codec?: Codec) {
    this.#codec = codec;
  }

  write(value: unknown): string {
    return stringifyPayload(this.seal(value));
  }

  read(text: string): unknown {
    return this.open(parsePayload(text));
  }

  /** What stands for the value in JSON. The codec runs when that is written. */
  seal(value: unknown): unknown {
    const codec = this.#codec;
    if (!codec) return value ?? null;
    const encode = () => Buffer.from(codec.encode(Buffer.from(stringifyPayload(value))));
    return { toJSON: () => ({ [ENCODED]: encode().toString("base64") }) };
  }

  /** The reverse of `seal`. Data that no codec has made count as they are, since people send them by hand. */
  open(json: unknown): unknown {
    if (!isObject(json) || typeof json[ENCODED] !== "string" || Object.keys(json).length > 1) return json;
    if (!this.#codec) throw new TypeError("the data are encoded, and this program has no codec");
    const decoded = this.#codec.decode(Buffer.from(json[ENCODED], "base64"));
    try {
      return parsePayload(Buffer.from(decoded).toString());
    } catch {
      throw new TypeError("the codec has decoded something that is no JSON"); // the parser's words would quote it
    }
  }

  /** Opens and parses data that somebody else has sent. Throws what `misfit` makes of the reason if they do not fit. */
  accept(json: unknown, parse: Parse<unknown> | undefined, misfit: (why: string) => Error): unknown {
    try {
      const opened = this.open(json);
      return parse ? parse(opened) : opened;
    } catch (error) {
      throw misfit(messageOf(error));
    }
  }
}

/** For what has no codec: definitions, and workflows that are known only by their names. */
export const PLAIN = new Payloads();
