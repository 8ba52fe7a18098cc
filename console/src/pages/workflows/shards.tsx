// The shards over which executions are spread, the node that heads each, and a way to add some.

import type { User } from "../../api/user";
import { change, load, path } from "../../api/workflows";
import { count } from "../../format";
import { Action } from "../../parts/action";
import { Card, Empty, Loaded, Notice, Table } from "../../parts/basics";
import { usePoll } from "../../poll";

const SHARDS_MAX = 64;
/** Longer than a node waits for new shards to answer. */
const ADDING_TIMEOUT_MS = 80_000;

interface ShardList {
  shards: { name: string; nodes: number[]; running: number }[];
  spare_nodes: number[];
}

export function Shards({ user }: { user: User }) {
  const polled = usePoll("shards", 1000, (signal) => load<ShardList>(path(["workflow-shards"]), signal));
  return <Loaded from={polled}>{(list) => <List user={user} {...list} />}</Loaded>;
}

function List({ user, shards, spare_nodes: spare }: ShardList & { user: User }) {
  if (shards.length === 0) {
    return (
      <div class="card">
        <Empty title="There are no shards" command="quorate workflow create order order.json">
          The first state machine creates them, by default one for each node.
        </Empty>
      </div>
    );
  }
  const add = async (fields: FormData) => {
    const wish = { shards: Number(fields.get("shards")) };
    const grown = await change<ShardList>("POST", ["workflow-shards"], wish, ADDING_TIMEOUT_MS);
    return `Workflows have ${grown.shards.length} shards.`;
  };
  const suggested = Math.min(shards.length + Math.max(spare.length, 1), SHARDS_MAX);
  const tools = shards.length < SHARDS_MAX && (
    <Action verb="Add shards" title="Add shards?" lacks={user.lacksRoot()} perform={add}>
      <p>The nodes that head the fewest shards head the new ones. Executions go on, and stay where they are.</p>
      <p>A shard cannot be removed.</p>
      <label>
        Shards in all
        <input name="shards" type="number" min={shards.length + 1} max={SHARDS_MAX} defaultValue={suggested} required />
      </label>
    </Action>
  );
  return (
    <Card title="Shards" tools={tools}>
      {spare.length > 0 && (
        <Notice tone="info">
          {spare.length > 1 ? `Nodes ${spare.join(", ")} head` : `Node ${spare[0]} heads`} no shard. The head of a shard
          fires the timers and makes the calls of its executions.
        </Notice>
      )}
      <Table label="shards" columns={["Shard", "Head", "Other nodes", "#Running"]}>
        {shards.map(({ name, nodes: [head, ...others], running }) => (
          <tr key={name}>
            <th scope="row">{name}</th>
            <td>Node {head}</td>
            <td>{others.join(", ")}</td>
            <td class="number">{count(running)}</td>
          </tr>
        ))}
      </Table>
    </Card>
  );
}
