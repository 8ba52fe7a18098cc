// What the cluster can lose, and how it would place its chains better.

import { type Cluster, chainName, loadPlan, type Plan, switchRebalancing } from "../api/cluster";
import type { User } from "../api/user";
import { listed } from "../findings";
import { Action } from "../parts/action";
import { Badge, Card, Loaded, Notice, Table } from "../parts/basics";
import { usePoll } from "../poll";

const SHIFTS_SHOWN_MAX = 10;

export function CanLose({ cluster }: { cluster: Cluster }) {
  if (cluster.can_lose === null && cluster.chains.length > 0) {
    return (
      <Notice tone="warning">This node cannot tell what the cluster can lose. Ask another before you stop one.</Notice>
    );
  }
  if (!cluster.can_lose) return null;
  const { nodes, keyspace, zones, advice } = cluster.can_lose;
  const part = (number: number | null) =>
    number === null ? "the _system log" : chainName(cluster, { keyspace: number });
  if (nodes === 0) {
    return (
      <Notice tone="warning">
        The cluster can lose nothing: {part(keyspace)} has no copy to spare.{advice && ` ${advice}.`}
      </Notice>
    );
  }
  const needed = zones.find((zone) => !zone.can_lose);
  const anyNodes = nodes === 1 ? "any one node" : `any ${nodes} nodes`;
  const answer = `The cluster can lose ${anyNodes}${zones.length > 0 && !needed ? ", or any one zone" : ""}.`;
  if (!needed || zones.length === 1) return <p>{answer}</p>;
  return (
    <Notice tone="warning">
      {answer} The loss of zone {needed.zone} would stop {part(needed.keyspace)}.
    </Notice>
  );
}

export function Rebalancing({ cluster, user }: { cluster: Cluster; user: User }) {
  const polled = usePoll("", 2000, user.mayList("keyspace") && cluster.has_majority ? loadPlan : undefined);
  if (!user.mayList("keyspace") || !cluster.has_majority) return null;
  return (
    <Card title="Rebalancing" tools={polled.value && <Switch isOn={polled.value.on} user={user} />}>
      <Loaded from={polled}>{(plan) => <Shifts plan={plan} />}</Loaded>
    </Card>
  );
}

function Switch({ isOn, user }: { isOn: boolean; user: User }) {
  const next = isOn ? "off" : "on";
  return (
    <Action
      verb={`Switch ${next}`}
      title={`Switch rebalancing ${next}?`}
      lacks={user.lacksRoot()}
      perform={() => switchRebalancing(!isOn).then(() => `Rebalancing is ${next}.`)}
    >
      <p>While it is on, the cluster shifts one chain at a time, to spread them over zones and nodes.</p>
    </Action>
  );
}

function Shifts({ plan: { on, moving, shifts, pinned } }: { plan: Plan }) {
  return (
    <>
      <p>
        <Badge tone={on ? "good" : "plain"}>{on ? "on" : "off"}</Badge>{" "}
        {moving.length > 0 && `Moving now: ${listed(moving)}. `}
        {shifts.length + moving.length === 0 && "Nothing to shift. "}
        {pinned.length > 0 && `Pinned: ${listed(pinned)}.`}
      </p>
      {shifts.length > 0 && (
        <Table label="next shifts" columns={["Next shifts", "From", "To", "Why"]}>
          {shifts.slice(0, SHIFTS_SHOWN_MAX).map(({ name, before, after, why }) => (
            <tr key={`${name} ${after}`}>
              <td>{name}</td>
              <td>{before.join(" > ")}</td>
              <td>{after.join(" > ")}</td>
              <td>{why}</td>
            </tr>
          ))}
        </Table>
      )}
    </>
  );
}
