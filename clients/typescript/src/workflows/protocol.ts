// What the cluster and the worker of a build send each other. docs/workflows/code-protocol.md explains it.

import type { ActivityAssignment } from "../activity.js";
import type { LastReceipt } from "../exchange.js";

/** A task of a build. */
export interface CodeAssignment extends ActivityAssignment {
  code: {
    kind: "decision" | "step" | "undo" | "query";
    /** Its ARN. */
    execution: string;
    run: string;
    /** The execution's time, in milliseconds since 1970. */
    time: number;
    step?: string;
    /** The command whose outcome the result will be, if a decision may come with that result. */
    command?: number;
  };
}

/** The final report on a task of a build. */
export interface CodeReport {
  output?: string;
  error?: string;
  cause?: string;
  /** A `Decision` as JSON. */
  decision?: string;
  /** Has to be called once. JSON leaves it out, as any function. */
  onReceipt?: (receipt: LastReceipt) => void;
}

/** The input of a decision task. */
export interface Question {
  decisions: number;
  after: string;
  outcomes: Outcome[];
  /** The input of the function, if the journal is empty. */
  input?: string;
}

/** How a command has ended: with an output, or else with an error. */
export interface Outcome {
  command: number;
  output?: string;
  error?: string;
  cause?: string;
}

/** What the journal keeps of a command. */
export interface Asked {
  name: string;
  input: string;
}

export type Ending =
  | { output: string }
  | { restart: { input: string; build: string } }
  | { failure: { error: string; cause: string; uncaught: boolean } };

/** What a function has done with some outcomes. */
export interface Decision {
  id: string;
  after: string;
  build: string;
  time: number;
  outcomes: number[];
  state?: string;
  cancels?: number[];
  commands?: (Asked & { state: string })[];
  more?: boolean;
  end?: Ending;
}

/** What the journal keeps of a decision. */
export interface Entry {
  id: string;
  after: string;
  time: number;
  outcomes: Outcome[];
  cancels: number[];
  commands: Asked[];
  more?: boolean;
}

/** A part of a journal. */
export interface Page {
  run: string;
  length: number;
  /** The input of the function, on the first page. */
  input: string;
  decisions: Entry[];
}
