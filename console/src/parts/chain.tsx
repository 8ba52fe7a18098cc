// A chain from head to tail, with the node that is joining and the places that are vacant.

import { type Chain, type Cluster, chainName, keyspaceOf, type Member } from "../api/cluster";
import { count, duration } from "../format";

const VACANCIES_SHOWN_MAX = 3;

export function troubledFirst(chains: Chain[]): Chain[] {
  return chains.toSorted((one, other) => Number(one.condition === "whole") - Number(other.condition === "whole"));
}

/** `hasFigures` adds the lag, the lease and the disk of each member. */
export function ChainDiagram({ cluster, chain, hasFigures }: { cluster: Cluster; chain: Chain; hasFigures?: boolean }) {
  const vacancies = Math.min(chain.wanted - chain.members.length, VACANCIES_SHOWN_MAX);
  const joinerWord = chain.is_followed ? "follows from afar" : "joining";
  return (
    <ol class={hasFigures ? "chain detailed" : "chain"} aria-label={`Chain of ${chainName(cluster, chain)}`}>
      {chain.members.map((member) => {
        const { node, place } = member;
        const standing = cluster.nodes.find((one) => one.node === node)?.standing ?? "unknown";
        const [kind, word] =
          place === "joiner" ? [place, joinerWord] : [standing, standing === "alive" ? place : standing];
        return (
          <li key={node} class={kind}>
            <b>node {node}</b> <small>{word}</small>
            {hasFigures && <MemberFigures {...member} sleeps={keyspaceOf(cluster, chain)?.sleeps} />}
          </li>
        );
      })}
      {Array.from({ length: vacancies }, (_, at) => (
        <li key={`vacant ${at}`} class="vacant">
          <small>vacant</small>
        </li>
      ))}
    </ol>
  );
}

function MemberFigures({ standing, lag, lease_ms, sync_ms, trouble, sleeps }: Member & { sleeps?: boolean }) {
  if (standing === undefined) return <small class="figures">does not answer</small>;
  if (standing === "none") return <small class="figures">{sleeps ? "asleep" : "does not run"}</small>;
  const lease = lease_ms ? `lease ${duration(lease_ms)}` : "no lease";
  return (
    <small class="figures" title={`A sync of its disk takes ${duration(sync_ms ?? 0)}`}>
      {trouble ?? `lag ${count(lag ?? 0)} · ${lease}`}
    </small>
  );
}
