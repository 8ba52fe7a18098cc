// A workflow of ten steps on the TypeScript client, whose process also starts the executions: node quorate_code.mjs ENDPOINT
import { once } from "node:events";
import { createInterface } from "node:readline";
import { setTimeout as sleep } from "node:timers/promises";
import { App, Client } from "../../../clients/typescript/dist/index.js";

const app = new App();
const client = new Client(process.argv[2]);
const report = { failed: 0, ms: [] };
const now = () => (performance.timeOrigin + performance.now()) / 1e3;

const step = app.step("step", (count) => count + 1);

const ten = app.workflow("ten", async (ctx, count) => {
  for (let at = 0; at < 10; at++) count = await ctx.step(step, count);
  return count;
});

async function execute(begin, end, stop) {
  for (let sent = now(); sent < stop; sent = now()) {
    const count = await (await client.start(ten, 0)).result();
    const ended = now();
    if (count !== 10) report.failed++;
    else if (begin <= ended && ended < end) report.ms.push((ended - sent) * 1e3);
  }
}

void client.serve(app);
while ((await client.request("GET", "/v1/workflows/ten")).status !== 200) await sleep(20);
console.log("ready");
const [line] = await once(createInterface({ input: process.stdin }), "line");
const [clients, ...times] = line.split(" ").map(Number);
await Promise.all(Array.from({ length: clients }, () => execute(...times)));
process.stdout.write(`${JSON.stringify(report)}\n`, () => process.exit());
