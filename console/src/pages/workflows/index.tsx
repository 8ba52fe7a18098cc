// Workflows. The address chooses one execution, one state machine, or one of the lists.

import { get } from "../../api/http";
import type { User } from "../../api/user";
import { RARELY_MS } from "../../api/users";
import { type Branch, grantName, load, type Paged, path, type Summary } from "../../api/workflows";
import { Badge, Denied, Empty, Page } from "../../parts/basics";
import { TextFilter } from "../../parts/filter";
import { usePoll } from "../../poll";
import { route } from "../../route";
import { useStore } from "../../store";
import { Commits } from "./commits";
import { EditedMachine, NewMachine } from "./editor";
import { OneExecution } from "./execution";
import { Executions } from "./executions";
import { Machines, OneMachine } from "./machines";
import { here } from "./parts";
import { Queues } from "./queues";
import { Shards } from "./shards";

const VIEWS = {
  "": "Executions",
  machines: "Machines",
  queues: "Queues",
  parked: "Parked",
  stuck: "Stuck",
  commits: "Commits in doubt",
  shards: "Shards",
  editor: "New machine",
};

export function WorkflowsPage({ user }: { user: User }) {
  const query: Record<string, string | undefined> = Object.fromEntries(useStore(route).query);
  const { view = "", machine, execution, map_run } = query;
  const seesAll = user.mayList("workflow");
  const isRoot = !user.lacksRoot();
  const parked = usePoll<Paged<"executions", Summary>>(
    "parked",
    5000,
    seesAll ? (signal) => load(path(["executions"], { status: "parked" }), signal) : undefined,
  ).value;
  const doubted = usePoll(
    "doubted",
    view === "commits" ? 1000 : 5000,
    isRoot ? (signal) => get<{ branches_in_doubt?: number }>("v1/status", signal) : undefined,
  ).value?.branches_in_doubt;
  // Each list adds a line to the audit log, so it is loaded again when the count changes.
  const commits = usePoll<{ branches: Branch[] }>(
    "commits",
    RARELY_MS,
    isRoot && view === "commits" ? (signal) => load(path(["commits"]), signal) : undefined,
    doubted,
  );
  const waiting: Record<string, string | number | undefined> = {
    parked: parked?.next ? "100+" : parked?.executions.length,
    commits: commits.value?.branches.length ?? doubted,
  };

  const content = () => {
    const name = grantName(execution ?? map_run ?? machine ?? "");
    if (view === "queues" && !name)
      return user.mayList("activity") ? (
        <Queues user={user} chosen={query.activity} />
      ) : (
        <Denied what="queues" grant="see activity '*'" />
      );
    if (view === "commits" && !name) {
      return isRoot ? <Commits from={commits} /> : <Empty title="You need the role root to see commits in doubt" />;
    }
    if (view === "shards" && !name)
      return user.mayList("keyspace") ? <Shards user={user} /> : <Denied what="shards" grant="see keyspace '*'" />;
    if (view === "editor" && !name) return <NewMachine user={user} />;
    if (!seesAll && !name) return <Denied what="all state machines" grant="see workflow '*'" />;
    if (name && user.lacksGrant("workflow", name, "see")) return <Denied what={name} grant={`see workflow ${name}`} />;
    if (execution) return <OneExecution key={execution} user={user} name={execution} query={query} />;
    if (view === "editor" && machine)
      return <EditedMachine key={`${machine}:${query.version}`} user={user} name={machine} version={query.version} />;
    if (view === "machines" && !machine) return <Machines />;
    const isConcern = view === "parked" || view === "stuck";
    if (machine && !isConcern) return <OneMachine key={machine} user={user} name={machine} query={query} />;
    return <Executions user={user} query={isConcern ? { ...query, status: view } : query} />;
  };
  return (
    <Page title="Workflows" tools={!seesAll && <TextFilter name="machine" label="State machine" />}>
      <nav class="views" aria-label="Views">
        {Object.entries(VIEWS).map(([its, title]) => (
          <a key={its} href={here({ view: its })} aria-current={(its === view && !machine && !execution) || undefined}>
            {title} {waiting[its] ? <Badge tone="error">{waiting[its]}</Badge> : null}
          </a>
        ))}
      </nav>
      {content()}
    </Page>
  );
}
