// The way of a client's flows: each machine that knows one, from the ingress to the host.

import { loadWay, type Sighting, type Way } from "../../api/jlb";
import { clock } from "../../format";
import { Card, Loaded, Notice } from "../../parts/basics";
import { TextFilter } from "../../parts/filter";
import { type Polled, usePoll } from "../../poll";
import { route } from "../../route";
import { useStore } from "../../store";

const EXAMPLE = "198.51.100.7:51234";
/** What is still being typed is not sent. */
const CLIENT = /^(\d+(\.\d+){3}|\[[\da-f:.]+\]):\d+$/i;
const STAGES = [
  ["ingress", "ingress"],
  ["primary", "primary tracker"],
  ["secondary", "secondary tracker"],
  ["host", "host"],
];

export interface Lookup {
  client: string;
  isClient: boolean;
  polled: Polled<Way>;
}

/** Asks for the flows of the client that the page's address names. */
export function useLookup(): Lookup {
  const client = useStore(route).query.get("client")?.trim() ?? "";
  const isClient = CLIENT.test(client);
  const polled = usePoll(client, 2000, isClient ? (signal) => loadWay(client, signal) : undefined);
  return { client, isClient, polled };
}

export function Flow({ client, isClient, polled }: Lookup) {
  return (
    <Card title="The way of a flow" tools={<TextFilter name="client" label="Client" hint={EXAMPLE} />}>
      {isClient ? (
        <Loaded from={polled}>{(way) => <Ways {...way} client={client} />}</Loaded>
      ) : (
        <p class="loading">
          Type a client's address and port to see where its flow is, and which tracker decided that.
        </p>
      )}
    </Card>
  );
}

function Ways({ client, sightings, silent }: Way & { client: string }) {
  const services = [...new Set(sightings.map((one) => one.service))];
  return (
    <>
      {silent.length > 0 && <Notice tone="warning">No answer came from {silent.join(", ")}.</Notice>}
      {services.length === 0 && (
        <p class="loading">No machine knows a flow of {client}. A flow is forgotten a few seconds after its end.</p>
      )}
      {services.map((service) => (
        <Stages key={service} {...{ client, service }} seen={sightings.filter((one) => one.service === service)} />
      ))}
    </>
  );
}

function Stages({ client, service, seen }: { client: string; service: string; seen: Sighting[] }) {
  const host = seen.find((one) => one.role === "host");
  const since = host && clock(new Date(Number(host.since_ms)));
  return (
    <div class="way">
      <ol aria-label={`Way to ${service}`}>
        <li>
          <small>client</small> <b class="mono">{client}</b>
        </li>
        {STAGES.map(([role, title]) => {
          const machines = seen.filter((one) => one.role === role);
          return (
            <li key={role} class={machines.length > 0 ? undefined : "unknown"}>
              <small>{title}</small> {machines.length === 0 && <span class="quiet">none knows it</span>}
              {machines.map((one) => (
                <b key={one.machine} class="mono">
                  {one.machine} {one.host !== host?.host && <small>has it at {one.host}</small>}
                </b>
              ))}
            </li>
          );
        })}
      </ol>
      <p class="quiet">
        The flow to {service} {host ? `is at ${host.host}` : "is open at no host that answers"}
        {host?.decided_by && ` since ${since}, by an offer of the tracker ${host.decided_by}`}
        {host && !host.decided_by && `, whose agent found it when it started at ${since}`}.
      </p>
    </div>
  );
}
