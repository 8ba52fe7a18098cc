// The certificate that the proxies order for a service: one row for each state in which some of them have it.

import { count } from "../../format";
import { Badge, Card, Notice, Table } from "../../parts/basics";
import type { View } from "./service";

export function Certificates({ live }: View) {
  const lines = live?.certificates;
  if (!lines) return null;
  const problems = new Set(lines.flatMap(({ problem }) => problem ?? []));
  return (
    <Card title="Automatic certificate">
      {[...problems].map((problem) => (
        <Notice key={problem} tone="warning">
          {problem}
        </Notice>
      ))}
      <Table label="certificates" stacks columns={["Domains", "State", "Expires", "Next order", "#Proxies"]}>
        {lines.map(({ proxies, state, domains, expires, is_ordering, next_order }) => (
          <tr key={proxies[0]}>
            <th scope="row" class="wraps">
              {domains.join(", ")}
            </th>
            <td>
              <Badge tone={state === "valid" ? "good" : "error"}>{state}</Badge>
            </td>
            <td>{local(expires)}</td>
            <td>{is_ordering ? "under way" : local(next_order)}</td>
            <td class="number" title={proxies.join(", ")}>
              {count(proxies.length)}
            </td>
          </tr>
        ))}
      </Table>
    </Card>
  );
}

function local(time: string | null): string {
  return time ? new Date(time).toLocaleString() : "–";
}
