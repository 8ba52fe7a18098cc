// Heartbeats at further nodes, for a worker whose own node is late.
//
// A node that stands still looks like one that is far away or has a slow disk. So the overdue request is not given up:
// its answer may bring tasks. The heartbeats here ask for none, and their receipts are not read, so they change nothing
// in the worker.

import { ANSWER_WITHIN_MS, type Endpoint } from "./endpoint.js";
import { EXCHANGE_PATH, type Nodes } from "./failover.js";

const LIMITS = { patienceMs: ANSWER_WITHIN_MS, timeoutMs: ANSWER_WITHIN_MS, mayRepeat: true };

/** Has at most one request under way at each node, and so passes over those that are silent. */
export class Standby {
  readonly #nodes: Nodes;
  readonly #busy = new Set<Endpoint>();
  readonly #closed = new AbortController();

  constructor(nodes: Nodes) {
    this.#nodes = nodes;
  }

  /** Sends these exchanges to one node, and never rejects. The node that the client prefers is the last choice. */
  async send(bodies: readonly string[]): Promise<void> {
    const inOrder = this.#nodes.inOrder;
    for (const endpoint of [...inOrder.slice(1), ...inOrder.slice(0, 1)]) {
      if (this.#busy.has(endpoint)) continue;
      this.#busy.add(endpoint);
      const isServed = await this.#isServed(endpoint, bodies);
      this.#busy.delete(endpoint);
      if (isServed) return;
    }
  }

  /** Ends the requests that are under way. */
  close(): void {
    this.#closed.abort();
  }

  async #isServed(endpoint: Endpoint, bodies: readonly string[]): Promise<boolean> {
    for (const body of bodies) {
      const request = { method: "POST", path: EXCHANGE_PATH, body, signal: this.#closed.signal, ...LIMITS };
      const answer = await this.#nodes.askNode(endpoint, request).catch(() => undefined);
      if (answer?.status !== 200) return false;
    }
    return true;
  }
}
