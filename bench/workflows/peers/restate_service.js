// A Restate service of ten journaled steps that each add one: node restate_service.js PORT
process.env.RESTATE_LOGGING = "WARN"; // or it prints two lines for each invocation

const http2 = require("node:http2");
const restate = require("@restatedev/restate-sdk");

async function ten(context, count) {
  for (let step = 0; step < 10; step++) {
    count = await context.run("step", () => count + 1);
  }
  return count;
}

const services = [restate.service({ name: "Bench", handlers: { ten } })];
// The SDK's own `serve` would listen on every interface.
http2.createServer(restate.createEndpointHandler({ services })).listen(Number(process.argv[2]), "127.0.0.1");
