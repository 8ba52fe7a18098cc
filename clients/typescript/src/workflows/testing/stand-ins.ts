// Answers what would leave the engine of a test: commits, activities, definitions and other tasks.

import { AssertionError } from "node:assert";
import { Failure } from "../../activity.js";
import { parsePayload, stringifyPayload } from "../../payload.js";
import type { Functions } from "../app.js";
import type { Branch, Row, Statement } from "../commands.js";
import type { Payloads } from "../payloads.js";
import type { CodeAssignment, CodeReport } from "../protocol.js";

export const COMMIT = "quorate:commit";
export const REJECTED = "Quorate.Commit.Rejected";
const CHILD = "states:startExecution";

/** A task or a call of the engine. It has `code`, `activity` or `resource`. */
export interface Work {
  taskToken: unknown;
  input: string;
  operationId: string;
  code?: CodeAssignment["code"];
  activity?: string;
  resource?: string;
  undo?: boolean;
}

export interface StandInOptions {
  /**
   * Gets the statements of a commit, and does all or none. It may return the rows of each, and throws `Failure` to
   * reject them. Default: each commit succeeds, and has no rows.
   */
  commit?: (statements: Statement[]) => unknown;
  /** By the name of a step, of an activity, of a child, or of a resource such as `http:invoke`. Each gets the input. */
  mocks?: Record<string, (input: never) => unknown>;
}

/** A mock that never answers, so each attempt ends with its timeout or its heartbeat. */
export function timesOut(): void {}

export class StandIns {
  /** The statements of each commit that has succeeded, also as an undo. */
  readonly commits: Statement[][] = [];
  readonly #options: StandInOptions;
  readonly #payloads: Payloads;

  constructor(options: StandInOptions, payloads: Payloads) {
    this.#options = options;
    this.#payloads = payloads;
  }

  neverAnswers(work: Work): boolean {
    return this.#options.mocks?.[nameOf(work)] === timesOut;
  }

  async perform(work: Work): Promise<CodeReport> {
    try {
      return { output: stringifyPayload(await this.#resultOf(work)) };
    } catch (error) {
      if (!(error instanceof Failure)) throw error;
      return { error: work.resource === COMMIT ? REJECTED : error.error, cause: error.cause };
    }
  }

  async #resultOf(work: Work): Promise<unknown> {
    const input = parsePayload(work.input);
    if (work.resource === COMMIT) return this.#commit((input as { Branches: Branch[] }).Branches);
    const name = nameOf(work);
    const mock = this.#options.mocks?.[name];
    if (!mock)
      throw new AssertionError({ message: `the workflow calls '${name}': give the test a stand-in in \`mocks\`` });
    if (work.resource !== CHILD) return mock(input as never);
    return { Output: stringifyPayload(await mock(this.#payloads.read((input as { Input: string }).Input) as never)) };
  }

  async #commit(branches: Branch[]): Promise<unknown> {
    const statements = branches.flatMap(({ Database, Statements }) =>
      Statements.map((it) => ({ database: Database, sql: it.Sql, parameters: it.Parameters, rows: it.ExpectRows })),
    );
    const returned = await this.#options.commit?.(statements);
    const rows: Row[][] = Array.isArray(returned) ? [...returned] : [];
    this.commits.push(statements);
    return { Branches: branches.map(({ Statements }) => ({ Records: Statements.map(() => rows.shift() ?? null) })) };
  }
}

/** The functions of the app, with mocks in the places of the steps that have their names. */
export function withMocks({ workflows, steps, payloads }: Functions, { mocks = {} }: StandInOptions): Functions {
  const replaced = new Map(steps);
  for (const [name, call] of Object.entries(mocks)) {
    const step = steps.get(name);
    if (step) replaced.set(name, { ...step, call });
  }
  return { workflows, steps: replaced, payloads };
}

/** What a test calls the work. */
export function nameOf({ code, activity, resource = "", input }: Work): string {
  if (resource === CHILD) return JSON.parse(input).StateMachineArn.split(":").at(-1);
  return code?.step ?? activity ?? (resource === COMMIT ? "commit" : resource);
}
