// The machines in the order in which a packet meets their roles, and what an operator can do to each.

import { drain, FLEET_KEY, type Machine, type MeasuredFleet, remove, undrain } from "../../api/jlb";
import type { User } from "../../api/user";
import { count, rounded } from "../../format";
import { Action } from "../../parts/action";
import { Badge, Card, Table } from "../../parts/basics";
import { TextFilter } from "../../parts/filter";
import { Pager, useSlices } from "../../parts/pager";
import { route } from "../../route";
import { useStore } from "../../store";
import { byFirstRole, toneOf, unfitReasons } from "./topology";

const COLUMNS = [
  "Machine",
  "State",
  "Roles",
  "Path",
  "#Flows",
  "#Load",
  "#Weight",
  "#Rejected",
  "#Packets/s",
  "#Dropped",
  "Actions",
];

export const perSecond = (rate: number | undefined) => (rate === undefined ? "–" : rounded(rate));

export function Machines({ user, fleet }: { user: User; fleet: MeasuredFleet }) {
  const filter = useStore(route).query.get("machine") ?? "";
  const away = fleet.away.map((address) => ({ address, roles: [], draining: true, state: "away", report: null }));
  const all: Machine[] = [...fleet.machines.toSorted(byFirstRole), ...away];
  const matches = ({ address, roles, state, services }: Machine) =>
    `${[address, roles, state, services]}`.includes(filter);
  const { shown, ...pager } = useSlices(filter, all.filter(matches));
  return (
    <Card title="Machines" tools={<TextFilter name="machine" label="Filter" hint="Address, role or state" />}>
      {shown.length > 0 ? (
        <Table label="machines" columns={COLUMNS}>
          {shown.map((machine) => (
            <MachineRow
              key={machine.address}
              machine={machine}
              rate={fleet.rates.get(`packets ${machine.address}`)}
              lacks={user.lacksWrite(FLEET_KEY)}
            />
          ))}
        </Table>
      ) : (
        <p class="loading">{filter ? "No machine matches." : "The fleet has no machine."}</p>
      )}
      <Pager {...pager} />
    </Card>
  );
}

function MachineRow({ machine, rate, lacks }: { machine: Machine; rate?: number; lacks?: string }) {
  const { address, roles, state, report } = machine;
  const dropped = Object.values(report?.dropped ?? {}).reduce<bigint>((sum, one) => sum + BigInt(one), 0n);
  const rejections = Object.entries(report?.rejections ?? {});
  const flows = Object.entries(report?.flows ?? {});
  return (
    <tr>
      <th scope="row" class="mono">
        {address}
      </th>
      <td>
        <Badge tone={toneOf(state)}>{state}</Badge>{" "}
        {machine.draining && state !== "draining" && <Badge tone="info">drained</Badge>}
        {unfitReasons(machine).map((reason) => (
          <Badge key={reason} tone="warning">
            {reason}
          </Badge>
        ))}
      </td>
      <td title={machine.services?.join(", ")}>{roles.join(", ") || <span class="quiet">none</span>}</td>
      <td class="quiet">
        {report?.path}
        {report?.path_notes?.map((note) => (
          <div key={note}>{note}</div>
        ))}
      </td>
      <td class="number" title={flows.map(([role, some]) => `${count(some)} as ${role}`).join(", ")}>
        {flows.map(([, some]) => count(some)).join(" + ")}
      </td>
      <td class="number">
        {report?.load != null && count(report.load)}
        {report?.limit != null && <span class="quiet"> of {count(report.limit)}</span>}
      </td>
      <td class="number">{report?.weight}</td>
      <td class="number" title={rejections.map(([reason, some]) => `${count(some)} ${reason}`).join(", ")}>
        {report?.load != null && count(report.rejected)}
      </td>
      <td class="number">{report?.path && perSecond(rate)}</td>
      <td class="number">{report && count(dropped)}</td>
      <td class="actions">
        <Actions machine={machine} lacks={lacks} />
      </td>
    </tr>
  );
}

function Actions({ machine: { address, services, draining, report }, lacks }: { machine: Machine; lacks?: string }) {
  const does = (change: typeof drain, done: string) => ({
    lacks,
    perform: () => change(address).then(() => `${address} ${done}.`),
  });
  return (
    <>
      {draining && (
        <Action verb="Undrain" title={`Undrain ${address}?`} {...does(undrain, "gets new flows")}>
          <p>The host gets new flows again, as soon as its server is fit for them.</p>
        </Action>
      )}
      {!draining && services && (
        <Action verb="Drain" title={`Drain ${address}?`} {...does(drain, "gets no new flows")}>
          <p>
            The host keeps its flows and gets no new ones, also after a restart. A service whose hosts are all drained
            answers no new flow.
          </p>
        </Action>
      )}{" "}
      {!report && (
        <Action verb="Remove" title={`Remove ${address}?`} tone="danger" {...does(remove, "is removed")}>
          <p>
            The fleet forgets the machine, and that it was drained. The UDP flows of a host start over at other hosts.
            If the machine still runs, it joins again.
          </p>
        </Action>
      )}
    </>
  );
}
