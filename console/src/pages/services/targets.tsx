// The targets of a service, and all that `quorate target` does with them.

import { change, keyOf, type LiveTarget, type Target } from "../../api/services";
import { count } from "../../format";
import { Action } from "../../parts/action";
import { Badge, Card, Empty, Notice, Table } from "../../parts/basics";
import { Pager, usePages } from "../../parts/pager";
import { FIGURES, FigureCells, Period, StateBadges } from "./figures";
import type { View } from "./service";

const PAGE_LENGTH = 100;

export function Targets(view: View) {
  const { user, service, live, isMeasuring } = view;
  const { name, targets } = service;
  const pages = usePages("0");
  const first = Number(pages.path);
  const next = first + PAGE_LENGTH;
  const seen = new Map(live?.targets.map((target) => [target.address, target]));
  const add = async (fields: FormData) => {
    const address = String(fields.get("address")).trim();
    await change("PUT", name, address, 0, settingsIn(fields, undefined));
    return `${address} is added.`;
  };
  const tools = (
    <>
      <Period seconds={live?.seconds} isMeasuring={isMeasuring} />
      <Action
        verb="Add"
        title={`Add a target to ${name}?`}
        lacks={user.lacksWriteBelow(keyOf(name, "targets/"))}
        perform={add}
      >
        <p>All proxies begin to send it requests.</p>
        <label>
          Address
          <input name="address" required placeholder="10.0.0.5:80" autocomplete="off" />
        </label>
        <Settings />
      </Action>
    </>
  );
  return (
    <Card title="Targets" tools={tools}>
      {live && Boolean(live.refused || live.queued) && (
        <Notice tone="warning">
          Requests without a target: {count(live.refused)} refused, {count(live.queued)} waiting.
        </Notice>
      )}
      {targets.length > 0 ? (
        <Table label="targets" stacks columns={["Target", "State", "#Weight", "#In flight", ...FIGURES, "Actions"]}>
          {targets.slice(first, next).map((target) => (
            <TargetRow key={target.address} {...view} target={target} seen={seen.get(target.address)} />
          ))}
        </Table>
      ) : (
        <Empty title="This service has no targets" command={`quorate target add ${name} 10.0.0.5:80`} />
      )}
      <Pager pages={pages} next={next < targets.length ? String(next) : undefined} />
    </Card>
  );
}

function TargetRow({ user, service, live, target, seen }: View & { target: Target; seen?: LiveTarget }) {
  const { address, draining, lease } = target;
  const lacks = user.lacksWrite(keyOf(service.name, `targets/${address}`));
  const send = (method: string, done: string, json?: unknown) =>
    change(method, service.name, address, target.revision, json).then(() => `${address} ${done}.`);
  const states = seen?.states ?? {};
  const stateCount = Object.keys(states).length;
  const verb = draining ? "Undrain" : "Drain";
  return (
    <tr>
      <th scope="row">
        <span class="mono">{address}</span> {target.group && <Badge tone="info">{target.group}</Badge>}{" "}
        {target.backup && <Badge>backup</Badge>} {lease && <Badge>lease</Badge>}
      </th>
      <td class="wraps wide">
        <StateBadges states={states} text={(state, amount) => (stateCount > 1 ? `${state} at ${amount}` : state)} />
        {seen?.fence !== undefined && <Badge tone="info">{`leads with fence ${seen.fence}`}</Badge>}
        {stateCount === 0 && (draining ? <Badge>draining</Badge> : "–")}
        {seen?.reason && <small class="why">{seen.reason}</small>}
        {seen?.addresses?.map((each) => (
          <small key={each.address} class="why">
            <span class="mono">{each.address}</span> {Object.keys(each.states).join(", ")}
            {each.reason && `: ${each.reason}`}
          </small>
        ))}
      </td>
      <td class="number">{target.weight}</td>
      <td class="number">{seen && stateCount > 0 ? count(seen.in_flight) : "–"}</td>
      <FigureCells of={live?.seconds && stateCount > 0 ? seen : undefined} />
      <td class="actions several">
        <Action
          verb="Edit"
          title={`Edit ${address}?`}
          lacks={lacks}
          perform={(fields) => send("PATCH", "is updated", settingsIn(fields, null))}
        >
          <Settings {...target} />
        </Action>{" "}
        <Action
          verb={verb}
          title={`${verb} ${address}?`}
          lacks={lacks}
          perform={() => send("PATCH", draining ? "is in service" : "is draining", { draining: !draining })}
        >
          <p>{draining ? "It gets requests again." : "It gets no new requests. Those in flight finish."}</p>
        </Action>{" "}
        <Action
          verb="Remove"
          title={`Remove ${address}?`}
          tone="danger"
          lacks={lacks}
          perform={() => send("DELETE", "is removed")}
        >
          <p>Requests in flight finish. {lease && "It comes back if the process that registered it still runs."}</p>
        </Action>
      </td>
    </tr>
  );
}

function Settings({ weight = 1, group, connections_max }: Partial<Target>) {
  return (
    <>
      <label>
        Weight
        <input name="weight" type="number" min={0} required defaultValue={String(weight)} />
      </label>
      <label>
        Group
        <input name="group" placeholder="default" autocomplete="off" defaultValue={group} />
      </label>
      <label>
        Most requests in flight from each proxy
        <input name="limit" type="number" min={1} defaultValue={connections_max?.toString()} />
      </label>
    </>
  );
}

/** An empty field is `empty`: a patch restores the default with `null`. */
function settingsIn(fields: FormData, empty: null | undefined) {
  return {
    weight: Number(fields.get("weight")),
    group: fields.get("group") || empty,
    connections_max: Number(fields.get("limit")) || empty,
  };
}
