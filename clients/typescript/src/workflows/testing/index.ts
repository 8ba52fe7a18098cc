// Tests of workflows without a cluster. The functions are the real ones, and so is the engine, whose clock skips all waits.

/// <reference lib="esnext.disposable" preserve="true" />

export { type EveryFaultOptions, everyFault } from "./faults.js";
export { type Attempt, type Fault, Rehearsal, type RehearsalOptions } from "./rehearsal.js";
export { type StandInOptions, timesOut } from "./stand-ins.js";
