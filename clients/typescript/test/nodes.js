// Simulated nodes on free ports of loopback.

import { once } from "node:events";
import { createServer } from "node:http";
import { setTimeout as sleep } from "node:timers/promises";

/** A node dies with the request. */
export const DIE = Symbol("die");
/** A node never answers the request. */
export const SILENCE = new Promise(() => {});

/** A node that lives as long as the test. `answer` gets each request but the probes, and returns `[status, body]`. */
export async function startNode(test, answer) {
  const node = { requests: [], probeCount: 0, connectionCount: 0, isStill: false };
  const server = createServer(async (request, response) => {
    if (request.url === "/version") {
      node.probeCount++;
      if (!node.isStill) response.end("{}");
      return;
    }
    const body = Buffer.concat(await request.toArray()).toString();
    const seen = { method: request.method, path: request.url, headers: request.headers, body };
    node.requests.push(seen);
    const answered = await (node.isStill ? SILENCE : answer(seen, response));
    if (answered === DIE) request.socket.destroy();
    else response.writeHead(answered[0]).end(JSON.stringify(answered[1]));
  });
  server.on("connection", () => node.connectionCount++);
  await once(server.listen(0, "127.0.0.1"), "listening");
  test.after(() => server.close().closeAllConnections());
  node.address = `127.0.0.1:${server.address().port}`;
  return node;
}

/** Waits for a condition, for 10 s at most. */
export async function until(condition) {
  const deadline = performance.now() + 10_000;
  while (!condition()) {
    if (performance.now() > deadline) throw new Error(`never true: ${condition}`);
    await sleep(5);
  }
}
