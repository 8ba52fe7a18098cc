// The rates and quotas of keyspaces and users.

import { LIMIT_NAMES, type Limit, loadLimits, setLimit } from "../api/limits";
import type { User } from "../api/user";
import { listed } from "../findings";
import { size } from "../format";
import { Action } from "../parts/action";
import { Card, Loaded, Table } from "../parts/basics";
import { usePoll } from "../poll";

export function Limits({ user }: { user: User }) {
  const polled = usePoll("", 2000, user.mayList("keyspace") ? loadLimits : undefined);
  if (!user.mayList("keyspace")) return null;
  return (
    <Card title="Rates and quotas" tools={<SetLimit user={user} />}>
      <Loaded from={polled}>
        {(limits) =>
          limits.length === 0 ? (
            <p>No keyspace or user has a limit.</p>
          ) : (
            <Table label="limits" columns={["For", "Limit", "Used"]}>
              {limits.map((limit) => (
                <LimitRow key={`${limit.name} ${whose(limit)}`} limit={limit} />
              ))}
            </Table>
          )
        }
      </Loaded>
    </Card>
  );
}

function whose({ keyspace, user }: Limit): string {
  if (user !== undefined) return `user ${user}`;
  return keyspace === null ? "each keyspace" : `keyspace ${keyspace}`;
}

function LimitRow({ limit }: { limit: Limit }) {
  const { name, value, used } = limit;
  const amount = name === "quota_bytes" ? size(Number(value)) : `${value} requests a second at each node`;
  return (
    <tr>
      <th scope="row">{whose(limit)}</th>
      <td>{value === "0" ? `no ${name}` : amount}</td>
      <td>{used && `${size(used.bytes)} in ${used.keyspaces.length > 0 ? listed(used.keyspaces) : "no keyspace"}`}</td>
    </tr>
  );
}

function SetLimit({ user }: { user: User }) {
  const perform = async (fields: FormData) => {
    const text = (name: string) => String(fields.get(name));
    await setLimit(text("setting"), text("whose"), text("called"), text("value"));
    return `The limit of ${text("whose")} ${text("called")} is set.`;
  };
  return (
    <Action verb="Set a limit" title="Limit a keyspace or a user?" lacks={user.lacksRoot()} perform={perform}>
      <label>
        For
        <select name="whose">
          <option>keyspace</option>
          <option>user</option>
        </select>
      </label>
      <label>
        Name
        <input name="called" required />
      </label>
      <label>
        Setting
        <select name="setting">
          {LIMIT_NAMES.map((name) => (
            <option key={name}>{name}</option>
          ))}
        </select>
      </label>
      <label>
        Value, or 0 for no limit
        <input name="value" type="number" min={0} required />
      </label>
    </Action>
  );
}
