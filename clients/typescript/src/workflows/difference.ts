// Whether a replay asks for what the journal has.
//
// Two commands agree if they have the same name, and if the input still has all that it had. So a later build may add
// members to its data.

import { isObject } from "../errors.js";
import type { Payloads } from "./payloads.js";
import type { Asked, Ending } from "./protocol.js";

/** How much of an input a message shows. */
const INPUT_CHARS_MAX = 500;

/** The code does not do what the journal says. The message shows both sides. */
export class Differs extends Error {
  constructor(command: number, journal: string, code: string) {
    super(`At command ${command}, the journal ${journal}, and the code ${code}.`);
  }
}

/** Texts are compared as JSON where they hold that, as the input of a child does. */
export function hasAll(before: unknown, now: unknown, payloads: Payloads): boolean {
  if (before === now) return true;
  if (typeof before === "string" && typeof now === "string") {
    try {
      return hasAll(payloads.read(before), payloads.read(now), payloads);
    } catch {
      return false;
    }
  }
  if (!isObject(before) || !isObject(now) || Array.isArray(before) !== Array.isArray(now)) return false;
  if (Array.isArray(before) && before.length !== now.length) return false;
  return Object.keys(before).every((name) => Object.hasOwn(now, name) && hasAll(before[name], now[name], payloads));
}

export function describeCommand(command: Asked | undefined): string {
  return command ? `asks for ${command.name}(${command.input.slice(0, INPUT_CHARS_MAX)})` : "asks for nothing";
}

export function describeEnding(ending: Ending): string {
  if ("failure" in ending) return `fails with ${ending.failure.error}`;
  return "output" in ending ? "returns" : "starts anew";
}
