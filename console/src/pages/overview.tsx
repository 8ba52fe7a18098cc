// Whether all is well, what the serving node does, and what happened last.

import { type Cluster, chainName, type Health, loadHealth, useCluster } from "../api/cluster";
import { type Events, loadEvents } from "../api/events";
import { loadMetrics, type Metrics, SAMPLES_MAX } from "../api/metrics";
import type { User } from "../api/user";
import { findings } from "../findings";
import { count, duration, size } from "../format";
import { Card, Denied, Empty, Facts, Loaded, Page } from "../parts/basics";
import { ChainDiagram } from "../parts/chain";
import { EventList } from "../parts/events";
import { Trend } from "../parts/trend";
import { type Polled, useFresh, usePoll } from "../poll";
import { link } from "../route";

const CHAINS_MAX = 5;
const FINDINGS_MAX = 8;
const EVENTS_MAX = 8;
/** An older answer says nothing about the present. */
const ANSWER_AGE_MAX_MS = 5000;

type Checks = Health & { history: number[] };

export function Overview({ user }: { user: User }) {
  const maySee = user.mayList("node");
  const cluster = useCluster(user);
  const events = usePoll<Events>(
    "",
    2000,
    maySee ? (signal, last) => loadEvents({}, EVENTS_MAX, signal, last) : undefined,
  );
  const metrics = usePoll("", 2000, loadMetrics);
  const health = usePoll<Checks>("", 2000, async (signal, last) => {
    const now = await loadHealth(signal);
    return { ...now, history: [...(last?.history ?? []), now.tookMs].slice(-SAMPLES_MAX) };
  });
  const samples = metrics.value?.samples ?? [];

  return (
    <Page title="Overview" tools={cluster.value && <span class="quiet">as node {cluster.value.asked} sees it</span>}>
      <Verdict cluster={maySee ? cluster : undefined} health={health} />
      <div class="trends">
        <Trend title="Reads" unit="/s" values={samples.map((sample) => sample.reads)} />
        <Trend title="Writes" unit="/s" values={samples.map((sample) => sample.writes)} />
        <Trend title="Disk sync" unit="ms" values={samples.map((sample) => sample.syncMs)} />
        <Trend title="Round trip of a read" unit="ms" values={health.value?.history ?? []} />
      </div>
      <div class="columns">
        <Card title="Chains" tools={maySee && <a href={link("cluster")}>Whole cluster</a>}>
          {maySee ? (
            <Loaded from={cluster}>{(value) => <Chains cluster={value} />}</Loaded>
          ) : (
            <Denied what="nodes and chains" grant="see node '*'" />
          )}
        </Card>
        <Card title="This node">
          <Loaded from={metrics}>{(value) => <NodeFacts {...value} />}</Loaded>
        </Card>
      </div>
      {maySee && (
        <Card title="Recent events" tools={<a href={link("events")}>All events</a>}>
          <Loaded from={events}>
            {(value) =>
              value.events.length > 0 ? <EventList {...value} /> : <Empty title="Nothing has happened yet" />
            }
          </Loaded>
        </Card>
      )}
    </Page>
  );
}

/** Without `cluster`, the user may see only the health of this node. */
function Verdict({ cluster, health }: { cluster?: Polled<Cluster>; health: Polled<Health> }) {
  const failure = cluster?.failure ?? health.failure;
  const freshCluster = useFresh(cluster, ANSWER_AGE_MAX_MS);
  const freshHealth = useFresh(health, ANSWER_AGE_MAX_MS);
  const found = failure ? [] : findings(freshCluster, freshHealth);
  const [tone, title, detail] = summary();

  function summary(): [string, string, string?] {
    if (failure) return ["error", "The state of the cluster is unknown", failure.message];
    if (found[0]?.severity === "error") return ["error", "The cluster needs help"];
    if (found[0]?.severity === "warning") return ["warning", "The cluster needs attention"];
    if (!freshHealth || (cluster && !freshCluster)) return ["plain", "Checking…"];
    if (!freshCluster) return ["good", "This node serves"];
    const alive = freshCluster.nodes.filter((node) => node.standing === "alive").length;
    return ["good", "All is well", `${count(alive, "node")} alive, and every chain has its members.`];
  }

  return (
    <section class={`card verdict ${tone}`} aria-label="Health" aria-live="polite">
      <h2>{title}</h2>
      {detail && <p class="quiet">{detail}</p>}
      {found.length > 0 && (
        <ul>
          {found.slice(0, FINDINGS_MAX).map(({ what, why }) => (
            <li key={what}>
              <b>{what}.</b> <span class="quiet">{why}</span>
            </li>
          ))}
          {found.length > FINDINGS_MAX && <li class="quiet">And {found.length - FINDINGS_MAX} more.</li>}
        </ul>
      )}
    </section>
  );
}

function Chains({ cluster }: { cluster: Cluster }) {
  const more = cluster.chains.length - CHAINS_MAX;
  return (
    <ul class="rows">
      {cluster.chains.slice(0, CHAINS_MAX).map((chain) => (
        <li key={chain.keyspace}>
          <b class="name">{chainName(cluster, chain)}</b>
          <ChainDiagram cluster={cluster} chain={chain} />
        </li>
      ))}
      {more > 0 && <li class="quiet">And {more} more.</li>}
    </ul>
  );
}

function NodeFacts({ totals }: Metrics) {
  const show = (format: (amount: number) => string, ...names: string[]) =>
    names.some((name) => totals.has(name))
      ? format(names.reduce((sum, name) => sum + (totals.get(name) ?? 0), 0))
      : "–";
  const facts = {
    Keys: show(count, "etcd_debugging_mvcc_keys_total", "quorate_keyspace_keys"),
    Stored: show(size, "etcd_mvcc_db_total_size_in_use_in_bytes", "quorate_keyspace_bytes_in_use"),
    Leases: show(count, "quorate_leases"),
    Connections: show(count, "quorate_gateway_connections"),
    Memory: show(size, "process_resident_memory_bytes"),
    "Running for": show((started) => duration(Date.now() - started * 1000), "process_start_time_seconds"),
  };
  return <Facts of={facts} />;
}
