// The load of quorate_activities.js, with Quorate's own protocol for workers: node quorate_exchanges.js PORT
// It shows that protocol in the language of Restate's service. Its tasks end at once, so it needs no heartbeats.
const http = require("node:http");
const readline = require("node:readline");

const WORKERS = 4;
const agent = new http.Agent({ keepAlive: true });
const report = { failed: 0, ms: [] };
// For each client, what to call when the last task of its execution has run.
const wake = [];
const now = () => (performance.timeOrigin + performance.now()) / 1e3;

function call(method, path, request) {
  return new Promise((resolve, reject) => {
    const read = (response) => {
      let body = "";
      response.setEncoding("utf8").on("data", (part) => (body += part));
      response.on("end", () => (response.statusCode === 200 ? resolve(JSON.parse(body)) : reject(new Error(`${path}: ${body}`))));
    };
    http.request({ host: "127.0.0.1", port: process.argv[2], agent, method, path }, read).on("error", reject).end(JSON.stringify(request));
  });
}

function step({ taskToken, input }) {
  const { client, count } = JSON.parse(input);
  if (count + 1 === 10) wake[client]();
  return { taskToken, output: JSON.stringify({ client, count: count + 1 }) };
}

async function work(maxTasks) {
  for (let reports = []; ; ) {
    const { tasks } = await call("POST", "/v1/tasks/exchange", { reports, activities: ["step"], maxTasks, waitMillis: 20000 });
    reports = tasks.map(step);
  }
}

async function execute(client, begin, end, stop) {
  for (let sent = now(); sent < stop; sent = now()) {
    const hasRun = new Promise((resolve) => (wake[client] = resolve));
    const { executionArn } = await call("POST", "/v1/workflows/ten/executions", { input: { client, count: 0 } });
    await hasRun;
    const described = await call("GET", `/v1/executions/${executionArn}?wait=30s`);
    const ended = now();
    if (described.status !== "SUCCEEDED" || JSON.parse(described.output).count !== 10) report.failed++;
    else if (begin <= ended && ended < end) report.ms.push((ended - sent) * 1e3);
  }
}

console.log("ready");
readline.createInterface({ input: process.stdin }).once("line", async (line) => {
  const [clients, begin, end, stop] = line.split(" ").map(Number);
  for (let worker = 0; worker < WORKERS; worker++) work(Math.ceil(clients / WORKERS));
  await Promise.all(Array.from({ length: clients }, (_, client) => execute(client, begin, end, stop)));
  process.stdout.write(`${JSON.stringify(report)}\n`, () => process.exit());
});
