// The builds of a workflow that is code, and which of them no execution needs any more.

import type { Build, BuildList, StateMachine } from "../../api/schema";
import { frugal, load, path } from "../../api/workflows";
import { count } from "../../format";
import { Badge, Card, Loaded, Notice, type Tone } from "../../parts/basics";
import { usePoll } from "../../poll";
import { Entries, here, time } from "./parts";

/** How many builds without workers and executions are shown. */
const GONE_MAX = 3;

export const isCode = (definition = "") => /^\s*\{\s*"Code"\s*:/.test(definition);

export function LackOfWorkers({ machine }: { machine: string }) {
  const since = usePoll(machine, 2000, (signal) => load<StateMachine>(path(["workflows", machine]), signal)).value
    ?.noWorkerSince;
  return since ? (
    <Notice tone="warning">
      <b>No worker has registered</b> for {machine} since {time(since)}. Start the program that has its code.
    </Notice>
  ) : null;
}

export function Builds({ machine }: { machine: string }) {
  const polled = usePoll(
    machine,
    2000,
    frugal((signal) => load<BuildList>(path(["workflows", machine, "builds"]), signal)),
  );
  const row = (build: Build) => {
    const [verdict, tone] = verdictOf(build);
    const running = here({ machine, status: "running", label: `quorate/build=${build.build}` });
    return (
      <li key={build.build}>
        <span>
          <b>{build.build}</b> <Badge tone={tone}>{verdict}</Badge>
          <small>
            {build.running > 0 ? <a href={running}>{count(build.running, "running execution")}</a> : "no execution"} ·{" "}
            {build.hasWorkers ? "has workers" : `no worker since ${time(build.lastWorkerDate)}`}
          </small>
        </span>
      </li>
    );
  };
  return (
    <Card title="Builds">
      <Loaded from={polled}>
        {({ builds }) => {
          const hidden = builds.filter((build) => build.canGo && !build.hasWorkers).slice(GONE_MAX);
          return <Entries rows={builds.filter((build) => !hidden.includes(build)).map(row)} />;
        }}
      </Loaded>
    </Card>
  );
}

function verdictOf({ current, canGo, hasWorkers }: Build): [string, Tone] {
  if (current) return hasWorkers ? ["current", "info"] : ["current, but has no worker", "error"];
  if (canGo) return hasWorkers ? ["can go", "good"] : ["gone", "plain"];
  return hasWorkers ? ["needed", "info"] : ["its executions move to the current build", "warning"];
}
