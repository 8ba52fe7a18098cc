// The fleet of JLB: its picture, its machines with their load, what they drop, and the way of one flow.

import { FLEET_KEY, loadFleet, type MeasuredFleet } from "../../api/jlb";
import type { User } from "../../api/user";
import { count, rounded, size } from "../../format";
import { Badge, Card, Empty, Loaded, Notice, Page, Table } from "../../parts/basics";
import { Pager, useSlices } from "../../parts/pager";
import { usePoll } from "../../poll";
import { link } from "../../route";
import { Flow, useLookup } from "./flow";
import { Machines, perSecond } from "./machines";
import { Picture } from "./picture";

const PROBLEMS_SHOWN_MAX = 5;

const REASONS: Record<string, string> = {
  unknown_sender: "came from outside the fleet; a few do whenever a machine joins",
  forged: "came without the fleet's secret",
  malformed: "were no whole TCP or UDP packets",
  fragment: "were fragments",
  other_protocol: "were neither TCP nor UDP",
  too_big: "did not fit the MTU",
  no_service: "were for a port that no host serves",
  no_flow: "continued a connection that no host has",
  over_budget: "were beyond the budget for new flows",
  overflow: "found no room to wait for the trackers",
  unanswered: "got no answer from a tracker",
  refused: "opened a flow for which nothing had room",
  not_sent: "were refused by the kernel",
};

export function JlbPage({ user }: { user: User }) {
  const mayRead = user.mayReadKey(FLEET_KEY);
  const polled = usePoll("", 2000, mayRead ? loadFleet : undefined);
  return (
    <Page title="JLB" tools={user.mayList("node") && <a href={link("events", { kind: "jlb" })}>Events of JLB</a>}>
      {mayRead ? (
        <Loaded from={polled}>{(fleet) => <FleetView user={user} fleet={fleet} />}</Loaded>
      ) : (
        <div class="card">
          <Empty title="You may not see JLB" command={`quorate role grant-permission ROLE read ${FLEET_KEY}`}>
            An administrator can allow it for one of your roles. That key also holds the fleet's secret:
          </Empty>
        </div>
      )}
    </Page>
  );
}

function FleetView({ user, fleet }: { user: User; fleet: MeasuredFleet }) {
  const lookup = useLookup();
  if (fleet.revision === 0) {
    return (
      <div class="card">
        <Empty title="This cluster has no JLB yet" command="quorate jlb --help">
          JLB spreads TCP and UDP flows over hosts, packet by packet. Each machine of its fleet starts with one command:
        </Empty>
      </div>
    );
  }
  const further = fleet.problems.length - PROBLEMS_SHOWN_MAX;
  return (
    <>
      {fleet.problems.length > 0 && (
        <Notice tone="warning">
          {fleet.problems.slice(0, PROBLEMS_SHOWN_MAX).map((problem) => (
            <p key={problem}>{problem.split("`").map((part, at) => (at % 2 ? <code key={at}>{part}</code> : part))}</p>
          ))}
          {further > 0 && <p>and {count(further, "more problem")}</p>}
        </Notice>
      )}
      <Picture fleet={fleet} way={lookup.polled.value} />
      <Flow {...lookup} />
      <Machines user={user} fleet={fleet} />
      <Services fleet={fleet} />
      <Drops fleet={fleet} />
    </>
  );
}

function Services({ fleet: { services, rates } }: { fleet: MeasuredFleet }) {
  const { shown, ...pager } = useSlices("", services);
  if (services.length === 0) return null;
  return (
    <Card title="Services">
      <Table
        label="services"
        columns={[
          "Service",
          "Name",
          "Held by",
          "#Hosts for new flows",
          "#Fit",
          "#Announced by",
          "#Probe",
          "#Packets/s",
          "#Traffic in",
          "#Packets in",
        ]}
      >
        {shown.map(({ service, name, held_by = [], hosts, fit_hosts, announced_by, probe, traffic }) => {
          const bytes = rates.get(`bytes ${service}`);
          return (
            <tr key={service}>
              <th scope="row" class="mono">
                {service}
              </th>
              <td>{name ?? "–"}</td>
              <td class="mono">
                {held_by.length === 0 && "–"}
                {held_by.map((machine) => (
                  <div key={machine}>{held_by.length > 1 ? <Badge tone="warning">{machine}</Badge> : machine}</div>
                ))}
              </td>
              <td class="number">{hosts || <Badge tone="error">none</Badge>}</td>
              <td class="number">{fit_hosts === 0 ? <Badge tone="error">none</Badge> : fit_hosts}</td>
              <td class="number">{announced_by}</td>
              <td class="number">
                {probe?.error && <Badge tone="error">{probe.error}</Badge>}
                {probe && !probe.error && `${rounded(Number(probe.took_us) / 1000)} ms`}
              </td>
              <td class="number">{perSecond(rates.get(`packets ${service}`))}</td>
              <td class="number">{bytes === undefined ? "–" : `${size(bytes)}/s`}</td>
              <td class="number">{count(traffic.packets)}</td>
            </tr>
          );
        })}
      </Table>
      <Pager {...pager} />
    </Card>
  );
}

function Drops({ fleet: { machines, rates } }: { fleet: MeasuredFleet }) {
  const drops = machines.flatMap(({ address, report }) =>
    Object.entries(report?.dropped ?? {}).map(([reason, packets]) => {
      return { address, reason, packets, rate: rates.get(`${reason} ${address}`) ?? 0 };
    }),
  );
  drops.sort((one, other) => other.rate - one.rate || Number(other.packets) - Number(one.packets));
  const { shown, ...pager } = useSlices("", drops);
  return (
    <Card title="Drops">
      {drops.length > 0 ? (
        <Table label="drops" columns={["Reason", "The packets", "Machine", "#Packets/s", "#In all"]}>
          {shown.map(({ address, reason, packets, rate }) => (
            <tr key={`${reason} ${address}`}>
              <th scope="row" class="mono">
                {reason}
              </th>
              <td class="quiet">{Object.hasOwn(REASONS, reason) && REASONS[reason]}</td>
              <td class="mono">{address}</td>
              <td class="number">{rate > 0 ? <Badge tone="warning">{rounded(rate)}</Badge> : 0}</td>
              <td class="number">{count(packets)}</td>
            </tr>
          ))}
        </Table>
      ) : (
        <p class="loading">No machine that answers has dropped a packet.</p>
      )}
      <Pager {...pager} />
    </Card>
  );
}
