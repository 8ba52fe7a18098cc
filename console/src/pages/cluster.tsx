// Nodes, chains and keyspaces, and what an operator does to them.

import type { ComponentChildren } from "preact";
import { useState } from "preact/hooks";
import {
  admitted,
  type Chain,
  type Cluster,
  called,
  chainName,
  drain,
  type KeyspaceStatus,
  keyspaceOf,
  move,
  type Node,
  resize,
  restore,
  useCluster,
} from "../api/cluster";
import { Failure } from "../api/http";
import type { User } from "../api/user";
import { count, duration, rounded, size } from "../format";
import { Action } from "../parts/action";
import { Badge, Card, Denied, Loaded, Notice, Page, Table, type Tone } from "../parts/basics";
import { ChainDiagram, troubledFirst } from "../parts/chain";
import { FaultCard } from "../parts/faults";
import { Limits } from "./limits";
import { RoundTrips, Zones } from "./network";
import { CanLose, Rebalancing } from "./placement";

const ROWS_AT_FIRST = 25;
const NODE_COLUMNS = [
  "Node",
  "State",
  "Zone",
  "Address",
  "Version",
  "#Chains",
  "#Clients",
  "#Memory",
  "#Running",
  "Actions",
];
const KEYSPACE_COLUMNS = [
  "Name",
  "Prefix",
  "Replication",
  "Nodes",
  "#Keys",
  "#Size",
  "#Reads/s",
  "#Writes/s",
  "#Revision",
  "Actions",
];

interface View {
  cluster: Cluster;
  user: User;
}

const TONES: Record<Node["standing"], Tone> = {
  alive: "good",
  suspected: "warning",
  dead: "error",
  left: "warning",
  unknown: "plain",
};

export function ClusterPage({ user }: { user: User }) {
  const maySee = user.mayList("node");
  const polled = useCluster(user);
  if (!maySee) {
    return (
      <Page title="Cluster">
        <Denied what="nodes and chains" grant="see node '*'" />
      </Page>
    );
  }
  return (
    <Page title="Cluster" tools={polled.value && <span class="quiet">as node {polled.value.asked} sees it</span>}>
      <FaultCard user={user} />
      <Loaded from={polled}>
        {(cluster) => (
          <>
            {cluster.undecided && <Notice tone="error">Chains and keyspaces are not known: {cluster.undecided}</Notice>}
            <Card title="Nodes">
              <CanLose cluster={cluster} />
              <Table label="nodes" columns={NODE_COLUMNS}>
                {cluster.nodes.map((node) => (
                  <NodeRow key={node.node} {...{ cluster, user, node }} />
                ))}
              </Table>
            </Card>
            <div class="halves">
              <Zones cluster={cluster} />
              <RoundTrips cluster={cluster} />
            </div>
            <Card title="Chains" tools={<span class="quiet">Writes enter at the head, and commit at the tail</span>}>
              <FirstRows of={troubledFirst(cluster.chains)} noun="chain">
                {(chains) => (
                  <ul class="rows">
                    {chains.map((chain) => (
                      <ChainRow key={chain.keyspace} {...{ cluster, user, chain }} />
                    ))}
                  </ul>
                )}
              </FirstRows>
            </Card>
            <Rebalancing cluster={cluster} user={user} />
            <Limits user={user} />
            <Card title="Keyspaces">
              {cluster.keyspacesFailure && !polled.failure && (
                <Notice tone="error">Keyspaces may be missing or outdated: {cluster.keyspacesFailure}</Notice>
              )}
              {user.mayList("keyspace") ? (
                <FirstRows of={cluster.keyspaces} noun="keyspace">
                  {(keyspaces) => (
                    <Table label="keyspaces" columns={KEYSPACE_COLUMNS}>
                      {keyspaces.map((keyspace) => (
                        <KeyspaceRow key={keyspace.keyspace} {...{ cluster, user, keyspace }} />
                      ))}
                    </Table>
                  )}
                </FirstRows>
              ) : (
                <Denied what="keyspaces" grant="see keyspace '*'" />
              )}
            </Card>
          </>
        )}
      </Loaded>
    </Page>
  );
}

/** A cluster may have a thousand keyspaces. */
function FirstRows<T>({ of, noun, children }: { of: T[]; noun: string; children: (rows: T[]) => ComponentChildren }) {
  const [showsAll, setShowsAll] = useState(false);
  if (showsAll || of.length <= ROWS_AT_FIRST) return <>{children(of)}</>;
  return (
    <>
      {children(of.slice(0, ROWS_AT_FIRST))}
      <p class="more">
        <button type="button" onClick={() => setShowsAll(true)}>
          Show all {count(of.length, noun)}
        </button>
      </p>
    </>
  );
}

function NodeRow({ cluster, user, node }: View & { node: Node }) {
  const number = node.node;
  const lacks = user.lacksGrant("node", String(number));
  const places = cluster.chains.filter((chain) => admitted(chain).some((member) => member.node === number));
  const status = cluster.statuses.find((one) => one.node === number);
  const silence = cluster.unanswered.find((one) => one.node === number);
  return (
    <tr>
      <th scope="row">
        node {number} {node.name !== `node${number}` && <span class="quiet">{node.name}</span>}{" "}
        {number === cluster.asked && <Badge>this one</Badge>}{" "}
        {node.roles && !node.roles.includes("store") && <Badge>workflows only</Badge>}
      </th>
      <td>
        <Badge tone={TONES[node.standing]}>{node.standing}</Badge>{" "}
        {node.wanted && node.wanted !== "in service" && <Badge tone="info">{node.wanted}</Badge>}
        {node.standing === "alive" && <small class="remark">{silence?.reason ?? status?.problems.join("; ")}</small>}
      </td>
      <td>{node.zone || "–"}</td>
      <td class="mono">{node.client ?? "–"}</td>
      <td>{node.version ?? "–"}</td>
      <td class="number">{places.length}</td>
      <td class="number">{status ? count(status.connections) : "–"}</td>
      <td class="number">{status ? size(status.memory_bytes) : "–"}</td>
      <td class="number">{status ? duration(Date.now() - status.started_ms) : "–"}</td>
      <td class="actions">
        {node.wanted === "in service" && (
          <Action
            verb="Drain"
            title={`Drain node ${number}?`}
            tone="danger"
            lacks={lacks}
            perform={() => drain(number).then(() => `Node ${number} is draining.`)}
          >
            <p>Other nodes take its places in all keyspaces, and copy the data for that. You can restore it later.</p>
          </Action>
        )}
        {(node.wanted === "draining" || node.wanted === "leaving") && (
          <Action
            verb="Restore"
            title={`Restore node ${number}?`}
            lacks={lacks}
            perform={() => restore(number).then(() => `Node ${number} is in service.`)}
          >
            <p>The node returns to service, and joins the chains that lack a member.</p>
          </Action>
        )}
      </td>
    </tr>
  );
}

function ChainRow({ cluster, user, chain }: View & { chain: Chain }) {
  const name = chainName(cluster, chain);
  const sleeps = keyspaceOf(cluster, chain)?.sleeps;
  const perform = async (fields: FormData) => {
    const length = Number(fields.get("length"));
    await resize(chain, length);
    return `The chain of ${name} is to have ${count(length, "member")}.`;
  };
  return (
    <li>
      <div class="name">
        <b>{name}</b>
        <small>
          {admitted(chain).length} of {count(chain.wanted, "member")}
        </small>
      </div>
      <ChainDiagram cluster={cluster} chain={chain} hasFigures />
      {(chain.condition === "held" || chain.condition === "waiting") && <Badge tone="error">writes wait</Badge>}
      {chain.condition === "no_spare_copy" && <Badge tone="warning">no copy to spare</Badge>}
      {sleeps && <Badge>asleep</Badge>}
      <Action
        verb="Resize"
        title={`Resize the chain of ${name}?`}
        lacks={user.lacksGrant("keyspace", called(name))}
        perform={perform}
      >
        <p>Each member keeps a copy, and serves reads. A shorter chain survives fewer failures.</p>
        <label>
          Members
          <input name="length" type="number" min={1} required defaultValue={String(chain.wanted)} />
        </label>
      </Action>
    </li>
  );
}

function KeyspaceRow({ cluster, user, keyspace }: View & { keyspace: KeyspaceStatus }) {
  const { name, nodes, moves_to } = keyspace;
  const candidates = cluster.nodes.filter((node) => node.wanted === "in service");
  const perform = async (fields: FormData) => {
    const chosen = fields.getAll("on").map(Number);
    if (chosen.length === 0) throw new Failure(400, "Choose at least one node.");
    await move(keyspace, chosen);
    return `The keyspace ${name} is moving.`;
  };
  return (
    <tr>
      <th scope="row">
        {name} {keyspace.sleeps && <Badge>asleep</Badge>}
      </th>
      <td>
        {keyspace.prefix ? (
          <span class="mono">{keyspace.prefix}</span>
        ) : (
          <span class="quiet">{keyspace.keyspace === 0 ? "all other keys" : "internal"}</span>
        )}
      </td>
      <td>{keyspace.replication}</td>
      <td>
        {nodes.join(", ")} {moves_to && <Badge tone="info">moving to {moves_to.join(", ")}</Badge>}
      </td>
      <td class="number">{keyspace.keys === null ? "–" : count(keyspace.keys)}</td>
      <td class="number">{keyspace.bytes === null ? "–" : size(keyspace.bytes)}</td>
      <td class="number">{rounded(keyspace.reads_per_s)}</td>
      <td class="number">{rounded(keyspace.writes_per_s)}</td>
      <td class="number">{String(keyspace.revision ?? "–")}</td>
      <td class="actions">
        <Action verb="Move" title={`Move ${name}?`} lacks={user.lacksGrant("keyspace", called(name))} perform={perform}>
          <p>The keyspace stays in use while it moves. It gets one copy on each node that you choose.</p>
          <fieldset>
            <legend>Nodes</legend>
            {candidates.map(({ node, zone }) => (
              <label key={node}>
                <input type="checkbox" name="on" value={node} defaultChecked={nodes.includes(node)} /> node {node}
                {zone && ` (${zone})`}
              </label>
            ))}
          </fieldset>
        </Action>
      </td>
    </tr>
  );
}
