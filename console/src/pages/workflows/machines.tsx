// The list of state machines, and the page of one.

import type { User } from "../../api/user";
import { type Graph, grantName, load, type Machine, type Paged, path, short } from "../../api/workflows";
import { count } from "../../format";
import { Badge, Card, Empty, Loaded, Table } from "../../parts/basics";
import { Pager, usePages } from "../../parts/pager";
import { usePoll } from "../../poll";
import { Builds, isCode } from "./builds";
import { Charts } from "./charts";
import { Executions, type Query, STATUSES, useCounts } from "./executions";
import { Picture } from "./graph";
import { Deletion, here, SETTINGS_PAUSE_MS, Text, time } from "./parts";
import { Policies } from "./policy";
import { Schedules } from "./schedules";
import { Start } from "./start";
import { Warnings } from "./tasks";
import { Triggers } from "./triggers";
import { Aliases, Versions } from "./versions";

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
                Write one in <a href={here({ view: "editor" })}>the editor</a>, or create it from a file:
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
  const polled = usePoll<Machine & { graph: Graph }>(name, SETTINGS_PAUSE_MS, async (signal, last) => {
    const machine = await load<Machine>(path(parts), signal);
    const isSame = last && last.definition === machine.definition;
    return { ...machine, graph: isSame ? last.graph : await load<Graph>(path([...parts, "graph"]), signal) };
  });
  const lacks = user.lacksGrant("workflow", grantName(name));
  const own = { machine: name, lacks };
  return (
    <Loaded from={polled}>
      {({ type, definition, revisionId, graph }) => (
        <>
          <div class="subject">
            <h2>{name}</h2>
            <Start user={user} machine={name} type={type} />
            {!isCode(definition) && (
              <button type="button" onClick={() => location.assign(here({ view: "editor", machine: name }))}>
                Edit
              </button>
            )}
            <Deletion what="state machine" parts={parts} lacks={lacks} leadsTo={here({ view: "machines" })}>
              Its running executions are stopped. Then all its executions, versions, aliases, schedules and triggers are
              gone.
            </Deletion>
          </div>
          <Warnings definition={definition} type={type} />
          {type !== "EXPRESS" && <Charts machine={name} />}
          <div class="sides">
            <div class="stack">
              {type === "EXPRESS" ? (
                <Empty title="The executions of an express workflow are not listed" />
              ) : (
                <Executions user={user} query={query} />
              )}
            </div>
            <div class="stack">
              {isCode(definition) ? (
                <Builds machine={name} />
              ) : (
                <Card title="Graph">
                  <Picture graph={graph} />
                  <details class="history">
                    <summary>Definition</summary>
                    <Text title="JSON" text={definition} />
                  </details>
                </Card>
              )}
              <Schedules {...own} />
              <Triggers {...own} />
              <Versions {...own} revisionId={revisionId} />
              <Aliases {...own} />
              <Policies parts={["workflows", name]} lacks={lacks} />
            </div>
          </div>
        </>
      )}
    </Loaded>
  );
}
