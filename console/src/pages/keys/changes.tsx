// Each change below a prefix, as it happens.

import { called, type Keyspace } from "../../api/cluster";
import { useWatch } from "../../api/watch";
import { type Bytes, escaped, inUrl } from "../../bytes";
import { announce } from "../../parts/action";
import { Badge, Card, Empty, Notice, Table } from "../../parts/basics";
import { ChangeBadge } from "./history";
import { keyLink } from "./level";

/** One watch follows one keyspace. Without `keyspace`, the node refuses a prefix that several have. */
export function Changes({
  prefix,
  keyspace,
  onDisplaced,
}: {
  prefix: Bytes;
  keyspace?: Keyspace;
  onDisplaced: () => void;
}) {
  const name = keyspace && called(keyspace.name);
  const query = `prefix=${inUrl(prefix)}${name ? `&keyspace=${encodeURIComponent(name)}` : ""}`;
  const { changes, isOpen, hasGap, failure } = useWatch(query, () => {
    announce("Another tab follows changes now, so this one has stopped.");
    onDisplaced();
  });
  const state = isOpen && <Badge tone="good">following{name && ` in ${name}`}</Badge>;
  return (
    <Card title="Changes" tools={state}>
      {failure && <Notice tone="error">{failure.message}</Notice>}
      {hasGap && <Notice tone="warning">Changes may be missing: following had to begin anew.</Notice>}
      {changes.length > 0 ? (
        <div class="changes">
          <Table label="changes" columns={["#Revision", "Change", "Key", "Value"]}>
            {changes.map((change) => (
              <tr key={`${change.revision} ${change.key}`}>
                <td class="number">{String(change.revision)}</td>
                <td>
                  <ChangeBadge {...change} />
                </td>
                <td class="mono">
                  <a href={keyLink(change.key)}>{escaped(change.key)}</a>
                </td>
                <td class="mono cut">{escaped(change.value)}</td>
              </tr>
            ))}
          </Table>
        </div>
      ) : (
        !failure && (
          <Empty title="No change yet">Each write {prefix && `below ${escaped(prefix)} `}appears here at once.</Empty>
        )
      )}
    </Card>
  );
}
