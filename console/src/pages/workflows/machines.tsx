// State machines with their schedules, and the queues of activities.

import type { User } from "../../api/user";
import {
  type Activity,
  batch,
  change,
  type Graph,
  grantName,
  load,
  type Machine,
  type Paged,
  path,
  type Schedule,
  type Surveyed,
  short,
} from "../../api/workflows";
import { count, duration } from "../../format";
import { Action } from "../../parts/action";
import { Badge, Card, Empty, Loaded, Notice, Table } from "../../parts/basics";
import { Pager, usePages } from "../../parts/pager";
import { usePoll } from "../../poll";
import { Executions, type Query, STATUSES, useCounts } from "./executions";
import { Picture } from "./graph";
import { Field, filled, here, InputField, Text, time } from "./parts";
import { Warnings } from "./tasks";

/** A worker that is busy does not poll, so a short silence means nothing. */
const SILENCE_MS_MAX = 30_000;

export function Machines() {
  const pages = usePages(path(["workflows"]));
  const polled = usePoll(pages.path, 2000, (signal) => load<Paged<"stateMachines", Machine>>(pages.path, signal));
  const counted = useCounts(path(["executions", "count"]));
  const row = ({ stateMachineArn: arn, type, creationDate }: Machine) => (
    <tr key={arn}>
      <th scope="row">
        <a href={here({ machine: short(arn) })}>{short(arn)}</a> {type === "EXPRESS" && <Badge>express</Badge>}
      </th>
      {STATUSES.map((status) => {
        const amount = counted?.sums.get(arn)?.[status.toUpperCase()];
        return (
          <td key={status} class="number">
            {amount ? (
              <a href={here({ machine: short(arn), status })}>{count(amount) + (counted?.next ? "+" : "")}</a>
            ) : (
              "–"
            )}
          </td>
        );
      })}
      <td class="number">{time(creationDate)}</td>
    </tr>
  );
  return (
    <div class="card">
      <Loaded from={polled}>
        {({ stateMachines, next }) => (
          <>
            {stateMachines.length > 0 ? (
              <Table
                label="state machines"
                columns={["Machine", "#Running", "#Succeeded", "#Failed", "#Timed out", "#Aborted", "#Created"]}
              >
                {stateMachines.map(row)}
              </Table>
            ) : (
              <Empty title="There is no state machine" command="quorate workflow create order order.json">
                Write one in the Amazon States Language, and create it:
              </Empty>
            )}
            <Pager pages={pages} next={next} />
          </>
        )}
      </Loaded>
    </div>
  );
}

export function OneMachine({ user, name, query }: { user: User; name: string; query: Query }) {
  const parts = ["workflows", name];
  const polled = usePoll<Machine & { graph: Graph; schedules: Schedule[] }>(name, 5000, async (signal, last) => {
    const machine = await load<Machine>(path(parts), signal);
    const isSame = last && last.definition === machine.definition;
    const graph = isSame ? last.graph : await load<Graph>(path([...parts, "graph"]), signal);
    return { ...machine, graph, ...(await load<{ schedules: Schedule[] }>(path([...parts, "schedules"]), signal)) };
  });
  const lacks = user.lacksGrant("workflow", grantName(name));
  const start = async (fields: FormData) => {
    const { name: own, amount = 1, input } = filled(fields);
    const each = (_: unknown, at: number) => ({ name: own && +amount > 1 ? `${own}-${at + 1}` : own });
    const started = await batch("start", Array.from({ length: +amount }, each), { machine: name, input });
    const [only = ""] = started;
    if (started.length === 1 && polled.value?.type !== "EXPRESS") location.hash = here({ execution: short(only) });
    return `Started ${count(started.length, "execution")}.`;
  };
  const remove = async () => {
    await change("DELETE", parts);
    location.hash = here({ view: "machines" });
    return `Deleted ${name}.`;
  };
  const schedule = async (fields: FormData) => {
    const { name, ...json } = filled(fields);
    await change("PUT", [...parts, "schedules", `${name}`], json);
    return `Scheduled ${name}.`;
  };
  const scheduleRow = ({ name, cron, everySeconds = 0, nextDate }: Schedule) => (
    <li key={name}>
      <span>
        <b>{name}</b> <code>{cron ?? `every ${duration(everySeconds * 1000)}`}</code>{" "}
        <span class="quiet">{nextDate && `next at ${time(nextDate)}`}</span>
      </span>
      <Action
        verb="Delete"
        title={`Delete the schedule ${name}?`}
        tone="danger"
        lacks={lacks}
        perform={() => change("DELETE", [...parts, "schedules", name]).then(() => `Deleted ${name}.`)}
      >
        <p>The executions that it has started go on.</p>
      </Action>
    </li>
  );
  const add = (
    <Action verb="Schedule" title={`Start ${name} at regular times`} lacks={lacks} perform={schedule}>
      <Field label="Name" name="name" required />
      <Field label="Cron, in UTC" name="cron" required placeholder="30 2 * * *" />
      <InputField />
    </Action>
  );
  return (
    <Loaded from={polled}>
      {({ type, definition, graph, schedules }) => (
        <>
          <div class="subject">
            <h2>{name}</h2>
            <Action
              verb="Start"
              title={`Start ${name}`}
              lacks={user.lacksGrant("workflow", grantName(name), "run")}
              perform={start}
            >
              <Field label="Name" name="name" placeholder="a random one" />
              <InputField />
              <label>
                How many
                <input name="amount" type="number" min={1} max={1000} defaultValue="1" />
              </label>
            </Action>
            <Action
              verb="Delete"
              title={`Delete the state machine ${name}?`}
              tone="danger"
              lacks={lacks}
              perform={remove}
            >
              <p>
                Its running executions are stopped. Then all its executions, versions, aliases and schedules are gone.
              </p>
            </Action>
          </div>
          <Warnings definition={definition} type={type} />
          <div class="sides">
            <div class="stack">
              {type === "EXPRESS" ? (
                <Empty title="The executions of an express workflow are not listed" />
              ) : (
                <Executions user={user} query={query} />
              )}
            </div>
            <div class="stack">
              <Card title="Graph">
                <Picture graph={graph} />
                <details class="history">
                  <summary>Definition</summary>
                  <Text title="JSON" text={definition} />
                </details>
              </Card>
              <Card title="Schedules" tools={add}>
                {schedules.length > 0 ? (
                  <ul class="rows schedules">{schedules.map(scheduleRow)}</ul>
                ) : (
                  <p class="loading">None.</p>
                )}
              </Card>
            </div>
          </div>
        </>
      )}
    </Loaded>
  );
}

/** What to say if tasks wait and no worker asks for them. While a node is silent, nobody knows that. */
export function neglect({ queue: { queued, pollers, lastPollDate } }: Activity, { unanswered }: Surveyed) {
  if (queued === 0 || pollers > 0 || unanswered.length > 0) return undefined;
  if (!lastPollDate) return "No worker has polled";
  const silence = Date.now() - lastPollDate * 1000;
  return silence > SILENCE_MS_MAX ? `No worker has polled in ${duration(silence)}` : undefined;
}

export function Queues() {
  type List = Paged<"activities", Activity> & Surveyed;
  const pages = usePages(path(["activities"]));
  const polled = usePoll(pages.path, 1000, (signal) => load<List>(pages.path, signal));
  const row = (activity: Activity, surveyed: Surveyed) => {
    const { queued, pollers, lastPollDate, lastWorker } = activity.queue;
    const warning = neglect(activity, surveyed);
    const never = surveyed.unanswered.length > 0 ? "Not known" : "No worker has polled";
    const ago = lastPollDate ? `${duration(Date.now() - lastPollDate * 1000)} ago` : never;
    return (
      <tr key={activity.activityArn}>
        <th scope="row">{short(activity.activityArn)}</th>
        <td class="number">{count(queued)}</td>
        <td class="number">{count(pollers)}</td>
        <td>
          {warning ? <Badge tone="warning">{warning}</Badge> : pollers > 0 ? "now" : ago}{" "}
          <span class="quiet">{lastWorker}</span>
        </td>
      </tr>
    );
  };
  return (
    <div class="card">
      <Loaded from={polled}>
        {({ activities, unanswered, next }) => (
          <>
            {unanswered.map(({ node, reason }) => (
              <Notice key={node} tone="warning">
                The workers at node {node} are missing: {reason}
              </Notice>
            ))}
            {activities.length > 0 ? (
              <Table label="queues" columns={["Activity", "#Tasks waiting", "#Idle workers", "Last poll"]}>
                {activities.map((activity) => row(activity, { unanswered }))}
              </Table>
            ) : (
              <Empty title="There is no activity" command="quorate worker ACTIVITY -- COMMAND">
                Creating a state machine creates the activities that it names. A worker takes their tasks:
              </Empty>
            )}
            <Pager pages={pages} next={next} />
          </>
        )}
      </Loaded>
    </div>
  );
}
