// One execution: what it waits for, its graph, and the data of the chosen state in each iteration.

import { useRef } from "preact/hooks";
import type { User } from "../../api/user";
import {
  type Activity,
  type Box,
  type Execution,
  frugal,
  type Graph,
  grantName,
  load,
  type Paged,
  path,
  qualifier,
  type Surveyed,
  short,
  type Visit,
} from "../../api/workflows";
import { count } from "../../format";
import { Card, Empty, Facts, Loaded, Notice } from "../../parts/basics";
import { Pager, usePages } from "../../parts/pager";
import { usePoll } from "../../poll";
import { refine } from "../../route";
import { LackOfWorkers } from "./builds";
import type { Query } from "./executions";
import { Picture } from "./graph";
import { History } from "./history";
import { Actions, Deletion, here, isParkedByCode, Labels, Status, statusOf, Text, Texts, time, took } from "./parts";
import { neglect } from "./queues";
import { Start } from "./start";
import { Call } from "./tasks";
import { Timeline } from "./timeline";
import { Signal, Waits } from "./waits";

/** Of how many active tasks the queues are looked at. */
const QUEUES_MAX = 4;
const ENDED_PAUSE_MS = 30_000;

interface Subject {
  name: string;
  pauseMs: number;
}

export function OneExecution({ user, name, query }: { user: User; name: string; query: Query }) {
  const polled = usePoll(name, 1000, (signal) => load<Execution>(path(["executions", name]), signal));
  return <Loaded from={polled}>{(execution) => <Found user={user} execution={execution} query={query} />}</Loaded>;
}

function Found({
  user,
  execution,
  query: { state, map, iteration },
}: {
  user: User;
  execution: Execution;
  query: Query;
}) {
  const { executionArn: name, compensation, mapRunArn, redriveCount } = execution;
  const status = statusOf(execution);
  // Another pause loads everything again at once, so the end of the execution and of each redrive is seen.
  const pauseMs = execution.stopDate ? ENDED_PAUSE_MS + (redriveCount ?? 0) : 1000;
  const drawing = path(["executions", name, "graph"], { map, iteration });
  const polled = usePoll(
    drawing,
    pauseMs,
    frugal((signal) => load<Graph>(drawing, signal)),
  );
  // The last graph stays while that of another iteration is loaded.
  const last = useRef<Graph | undefined>(undefined);
  last.current = polled.value ?? last.current;
  const boxes = last.current?.boxes ?? [];
  const calls = boxes.find((box) => box.state === state)?.calls;
  const reached = boxes.flatMap((box) => (box.mark && box.state) || []);
  const machine = short(execution.stateMachineArn);
  const isRedrivable = status === "parked" || (execution.stopDate && execution.redriveStatus === "REDRIVABLE");
  const pickers = boxes
    .filter((box) => box.iterations)
    .map((box) => <Picker key={box.state} box={box} chosen={box.state === map ? iteration : undefined} />);
  return (
    <>
      <div class="subject">
        <h2>
          <a href={here(mapRunArn ? { map_run: mapRunArn } : { machine })}>{machine}</a> / {execution.name}{" "}
          <Status of={status} />
        </h2>
        <Actions user={user} all={[execution]} redrivable={isRedrivable ? [execution] : []} />
        {status === "running" && <Signal user={user} execution={execution} verb="Signal" />}
        {!mapRunArn && <Start user={user} machine={machine} like={execution} />}
        {!mapRunArn && execution.stopDate && (
          <Deletion
            what="execution"
            parts={["executions", short(name)]}
            lacks={user.lacksGrant("workflow", grantName(name))}
            leadsTo={here({ machine })}
          >
            Its input, output and history are gone, and it cannot be redriven.
          </Deletion>
        )}
      </div>
      {execution.build && status === "running" && <LackOfWorkers machine={machine} />}
      {execution.waitsForLimit && (
        <Notice tone="info">
          <b>It waits for its turn</b> under the limit of its state machine, or of an activity.
        </Notice>
      )}
      {execution.testCase !== undefined && (
        <Notice tone="warning">
          <b>This execution is mocked.</b> The tasks that the test case <code>{execution.testCase}</code> names get
          their results from the mock file, and call nothing.
        </Notice>
      )}
      {isParkedByCode(execution) && (
        <Notice tone="error">
          <b>The code cannot go on.</b> Nothing is undone. <span class="reason">{compensation?.reason}</span>
        </Notice>
      )}
      {compensation?.reason && !isParkedByCode(execution) && (
        <Notice tone="error">
          <b>The compensation is parked.</b> {compensation.reason} Remove the cause and redrive it, or undo the step
          yourself and skip it.
        </Notice>
      )}
      {compensation?.failing && status === "compensating" && (
        <Notice tone="warning">
          Undoing has failed {count(compensation.failing.attempts, "time")} with {compensation.failing.error}, and is
          tried again.
        </Notice>
      )}
      {[...new Set(boxes.map((box) => execution.activeStates?.includes(box.state ?? "") && box.activityArn))]
        .filter((arn): arn is string => Boolean(arn) && !user.lacksGrant("activity", grantName(arn || ""), "see"))
        .slice(0, QUEUES_MAX)
        .map((arn) => (
          <Workers key={arn} arn={arn} />
        ))}
      <Waits user={user} execution={execution} />
      <div class="sides">
        <Card title="Graph" tools={pickers}>
          <Loaded from={{ ...polled, value: last.current }}>
            {(graph) => (
              <>
                {graph.truncatedAt && (
                  <Notice tone="warning">
                    The history is long: this is the execution after its first {count(graph.truncatedAt, "event")}.
                  </Notice>
                )}
                <Picture graph={graph} chosen={state} onChoose={(state) => refine({ state })} />
              </>
            )}
          </Loaded>
        </Card>
        <div class="stack">
          {state && <Visits name={name} pauseMs={pauseMs} query={{ state, map, iteration }} calls={calls} />}
          <Card title="Execution" tools={!state && <span class="quiet">Choose a state to see its data</span>}>
            <Facts
              of={{
                Started: time(execution.startDate),
                Took: took(execution),
                Build: execution.build,
                Version: qualifier(execution.stateMachineVersionArn),
                Alias: qualifier(execution.stateMachineAliasArn),
                Priority: execution.priority,
                Redrives: redriveCount || undefined,
                Undone:
                  compensation && compensation.status !== "NONE" && !isParkedByCode(execution)
                    ? `${compensation.done} of ${compensation.total}`
                    : undefined,
              }}
            />
            <div class="long-facts">
              <Facts
                of={{
                  Labels: execution.labels && <Labels of={execution} />,
                  "Unread signals": execution.unreadSignals?.join(", "),
                  Trace: execution.traceId && <code>{execution.traceId}</code>,
                }}
              />
            </div>
            <Texts {...execution}>
              <Text title="State" text={execution.state} />
            </Texts>
          </Card>
        </div>
      </div>
      {reached.length > 0 && (
        <Timeline execution={execution} states={reached} pauseMs={pauseMs} query={{ state, map, iteration }} />
      )}
      <History name={name} pauseMs={pauseMs} />
    </>
  );
}

function Picker({ box: { state, iterations = [], iterationCount = 0 }, chosen }: { box: Box; chosen?: string }) {
  const choose = (iteration: string) => refine({ map: iteration && state, iteration });
  return (
    <select
      aria-label={`Iteration of ${state}`}
      value={chosen ?? ""}
      onChange={(event) => choose(event.currentTarget.value)}
    >
      <option value="">
        {state}: {count(iterationCount, "iteration")}
      </option>
      {iterations.map(({ iteration, mark }) => (
        <option key={iteration} value={iteration}>
          {state} #{iteration}: {mark}
        </option>
      ))}
      {chosen && !iterations.some(({ iteration }) => iteration === chosen) && <option>{chosen}</option>}
    </select>
  );
}

function Workers({ arn }: { arn: string }) {
  const { value } = usePoll(arn, 2000, (signal) =>
    load<Activity & Surveyed>(path(["activities", arn, "queue"]), signal),
  );
  const warning = value && neglect(value, value);
  return warning ? (
    <Notice tone="warning">
      <b>{warning}</b> for {value.name}, and {count(value.queue.queued, "task")} waiting. Start one with{" "}
      <code>quorate worker {short(arn)} -- COMMAND</code>
    </Notice>
  ) : null;
}

function Visits({ name, pauseMs, query, calls }: Subject & { query: Query; calls?: string }) {
  const pages = usePages(path(["executions", name, "visits"], { ...query, limit: "20" }));
  const polled = usePoll(
    pages.path,
    pauseMs,
    frugal((signal) => load<Paged<"visits", Visit>>(pages.path, signal)),
  );
  const item = (visit: Visit, _: number, all: Visit[]) => (
    <details key={visit.eventId} open={all.length < 3 || visit === all.find(({ mark }) => mark === "failed")}>
      <summary>
        <Status of={visit.mark} /> <b>{visit.iteration && `#${visit.iteration}`}</b>{" "}
        {visit.purpose !== "work" && `${visit.purpose} `}
        <span class="quiet">
          {time(visit.startDate)}
          {(visit.stopDate || visit.mark === "active") && ` · ${took(visit)}`}
          {visit.attempts > 1 && ` · ${visit.attempts} attempts`}
        </span>
      </summary>
      <Texts {...visit}>
        <Call {...visit} />
      </Texts>
      {visit.mapRunArn && (
        <p class="datum">
          <a href={here({ map_run: visit.mapRunArn })}>Show its children</a>
        </p>
      )}
    </details>
  );
  return (
    <Card title={`State ${query.state}`} tools={calls && <code class="calls">{calls}</code>}>
      <Loaded from={polled}>
        {({ visits, next }) => (
          <div class="history">
            {visits.length > 0 ? visits.map(item) : <Empty title="It was not reached" />}
            <Pager pages={pages} next={next} />
          </div>
        )}
      </Loaded>
    </Card>
  );
}
