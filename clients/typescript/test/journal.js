// The least of an engine: it asks a worker for decisions, and keeps their journal. The test gives all outcomes.

import { App } from "../dist/index.js";
import { Runs } from "../dist/workflows/runs.js";

/** An app whose workflow also gets the steps `a` and `b`. */
export function appOf(flow, options) {
  const app = new App(options);
  const steps = { a: app.step("a", (input) => input), b: app.step("b", (input) => input) };
  app.workflow("flow", (ctx, input) => flow(ctx, steps, input));
  return app;
}

export class Journal {
  entries = [];
  readCount = 0;
  warnings = [];
  time = 1_000_000;

  /** An execution of the workflow `flow`. */
  constructor(app, input = "null") {
    this.input = input;
    this.replaceWorker(app);
  }

  /** The next worker has nothing in memory. */
  replaceWorker(app) {
    const read = async (_, from) => {
      this.readCount++;
      return {
        run: "run",
        length: this.entries.length,
        input: this.input,
        decisions: this.entries.slice(from, from + 2),
      };
    };
    this.runs = new Runs(app, "build", read, (message) => this.warnings.push(message));
  }

  /** Each outcome is `[command, result]`, or as the protocol has it. Gives the decision, or `{ parked }`. */
  async decide(...given) {
    const outcomes = given.map((it) => (Array.isArray(it) ? { command: it[0], output: JSON.stringify(it[1]) } : it));
    const input = this.entries.length ? undefined : this.input;
    const question = { decisions: this.entries.length, after: this.entries.at(-1)?.id ?? "run", outcomes, input };
    const report = await this.perform({ kind: "decision" }, JSON.stringify(question));
    return report.decision ? this.take(report, outcomes) : { parked: report.cause };
  }

  perform(code, input, operationId = "operation", claim = new AbortController()) {
    const execution = "arn:aws:states:us-east-1:000000000000:execution:flow:one";
    const task = { code: { execution, run: "run", time: this.time, ...code }, input, operationId };
    return this.runs.perform(task, claim);
  }

  take(report, outcomes) {
    const decision = JSON.parse(report.decision);
    const taken = outcomes.filter(({ command }) => decision.outcomes.includes(command));
    if (!decision.end) this.entries.push({ ...decision, outcomes: taken });
    report.onReceipt("decided");
    return { ...decision, asked: decision.commands?.map(({ name, input }) => `${name}(${input})`) };
  }
}
