// The client's own HTTP/1.1, against what nodes and proxies may send.

import assert from "node:assert/strict";
import { once } from "node:events";
import { createServer } from "node:net";
import { test } from "node:test";
import { Client, Unknown, Unreachable } from "../dist/index.js";
import { ResponseReader } from "../dist/response.js";
import { startNode } from "./nodes.js";

const OK = "HTTP/1.1 200 OK\r\n";
const EMPTY = `${OK}content-length: 0\r\n\r\n`;

/** The status and the body, whether the response is whole, and whether its connection may be used again. */
function read(pieces, method = "GET") {
  const seen = [0, ""];
  const listener = { onHead: (status) => (seen[0] = status), onBody: (part) => (seen[1] += part) };
  const reader = new ResponseReader(method, listener);
  const isWhole = pieces.map((piece) => reader.read(Buffer.from(piece))).at(-1);
  return [...seen, isWhole, reader.keepsAlive];
}

/** A server that answers each probe, and gives `answer` the socket of any other request. */
async function startRaw(t, answer) {
  const sockets = [];
  const server = createServer((socket) => {
    sockets.push(socket);
    socket.on("error", () => {});
    socket.on("data", (bytes) => (bytes.includes("GET /version") ? socket.write(EMPTY) : answer(socket)));
  });
  await once(server.listen(0, "127.0.0.1"), "listening");
  t.after(() => {
    server.close();
    for (const socket of sockets) socket.destroy();
  });
  return { client: new Client(`127.0.0.1:${server.address().port}`), sockets, server };
}

test("a response is read the same wherever its bytes are cut", () => {
  const chunks = "2;note\r\nab\r\nA\r\n0\r\n\r\n56789\r\n0\r\ntrailer: 1\r\n\r\n";
  const responses = [
    [`${OK}X-Content-Length: 9\r\nContent-Length: 2\r\n\r\nab`, [200, "ab", true, true]],
    [`${OK}Transfer-Encoding: chunked\r\n\r\n${chunks}`, [200, "ab0\r\n\r\n56789", true, true]],
    [`HTTP/1.1 100 Continue\r\n\r\n${EMPTY}`, [200, "", true, true]],
    ["HTTP/1.1 204\r\n\r\n", [204, "", true, true]],
    [`${OK}Connection: Close\r\ncontent-length: 1\r\n\r\na`, [200, "a", true, false]],
    ["HTTP/1.0 200 OK\r\ncontent-length: 1\r\n\r\na", [200, "a", true, false]],
    [`${OK}content-length: 1\r\n\r\nab`, [200, "a", true, false]],
    [`${OK}\r\nab`, [200, "ab", false, false]],
  ];
  for (const [text, expected] of responses) {
    assert.deepEqual(read([...text]), expected, text);
    for (let at = 0; at < text.length; at++) assert.deepEqual(read([text.slice(0, at), text.slice(at)]), expected);
  }
  assert.deepEqual(read([`${OK}content-length: 5\r\n\r\n`], "HEAD"), [200, "", true, true]);
});

test("what is no HTTP is refused", () => {
  const chunked = `${OK}transfer-encoding: chunked\r\n\r\n`;
  const texts = ["hello\r\n\r\n", `${OK}content-length: -1\r\n\r\n`, `${chunked}x\r\n`, `${chunked}1\r\nab\r\n`];
  for (const text of [...texts, OK.padEnd(70_000)]) assert.throws(() => read([text]), /is no HTTP/);
});

test("a body may end with its connection, but one that is cut short is no answer", async (t) => {
  const answers = [`${OK}\r\n[1]`, `${OK}content-length: 3\r\n\r\n12`, "hello\r\n\r\n"];
  const { client } = await startRaw(t, (socket) => socket.end(answers.shift()));
  assert.deepEqual((await client.request("GET", "/a")).body, [1]);
  await assert.rejects(client.request("GET", "/a"), Unknown);
  await assert.rejects(client.request("GET", "/a"), Unknown);
});

test("an idle connection that is closed or gets bytes is replaced, and nothing is sent to a closed port", async (t) => {
  const { client, sockets, server } = await startRaw(t, (socket) => socket.write(EMPTY));
  for (const disturb of [(socket) => socket.end(), (socket) => socket.write("HTTP/1.1 408 Timeout\r\n\r\n")]) {
    assert.equal((await client.request("GET", "/a")).status, 200);
    disturb(sockets.at(-1));
    await once(sockets.at(-1), "close");
  }
  server.close();
  await assert.rejects(client.request("POST", "/a"), (error) => error.constructor === Unreachable);
});

test("no path or header can break out of its line, and a body keeps its length", async (t) => {
  const node = await startNode(t, ({ body }) => [200, body]);
  const client = new Client(node.address);
  await assert.rejects(client.request("GET", "/a b"), TypeError);
  await assert.rejects(client.request("GET", "/a\n"), TypeError);
  await assert.rejects(client.request("GET", "/a", { headers: { note: "1\r\nother: 2" } }), TypeError);
  const body = "ä".repeat(1 << 20);
  assert.equal((await client.request("DELETE", "/a", { body, headers: { "Content-Length": "1" } })).body, body);
  assert.deepEqual([node.requests.length, node.requests[0].headers.host], [1, node.address]);
});
