// The engine of a test: `quorate workflow test-engine` in a child process, which answers each line of JSON with one.

import { spawn } from "node:child_process";
import type { Socket } from "node:net";
import { createInterface } from "node:readline";

/** It keeps the process of the test running only during a request, and ends with that process. */
export class Engine {
  readonly #child = spawn(process.env.QUORATE_BINARY || "quorate", ["workflow", "test-engine"], {
    stdio: ["pipe", "pipe", "inherit"],
  });
  readonly #lines = createInterface({ input: this.#child.stdout })[Symbol.asyncIterator]();
  #trouble = "it has ended: is `quorate` older than this package?";

  constructor() {
    this.#child.on("error", ({ message }) => {
      this.#trouble = `${message}: put the program \`quorate\` on the PATH, or name it in QUORATE_BINARY`;
    });
    this.#child.stdin.on("error", () => {}); // the missing answer tells it
    this.#child.unref();
  }

  async ask<Answer>(request: string, members: object): Promise<Answer> {
    const answers = this.#child.stdout as Socket;
    answers.ref();
    this.#child.stdin.write(`${JSON.stringify({ [request]: members })}\n`);
    const line = await this.#lines.next();
    answers.unref();
    if (line.done) throw new Error(`the engine of the test does not run: ${this.#trouble}`);
    const answer = JSON.parse(line.value);
    if ("error" in answer) throw new Error(`the engine of the test refuses: ${answer.error}`);
    return answer;
  }

  close(): void {
    this.#trouble = "the rehearsal is closed";
    this.#child.stdin.end();
  }
}
