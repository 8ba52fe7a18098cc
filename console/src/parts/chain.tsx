// A chain from head to tail, with the node that is joining and the places that are vacant.

import { type Chain, type Cluster, chainName } from "../api/cluster";

const VACANCIES_SHOWN_MAX = 3;

export function ChainDiagram({ cluster, chain }: { cluster: Cluster; chain: Chain }) {
  const length = chain.members.length;
  const vacancies = Math.min(chain.wanted - length - (chain.joiner === null ? 0 : 1), VACANCIES_SHOWN_MAX);
  return (
    <ol class="chain" aria-label={`Chain of ${chainName(cluster, chain)}`}>
      {chain.members.map(({ node }, at) => {
        const standing = cluster.nodes.find((one) => one.node === node)?.standing ?? "unknown";
        return (
          <li key={node} class={`member ${standing}`}>
            <b>node {node}</b> <small>{standing === "alive" ? place(at, length) : standing}</small>
          </li>
        );
      })}
      {chain.joiner !== null && (
        <li class="joiner">
          <b>node {chain.joiner}</b> <small>joining</small>
        </li>
      )}
      {Array.from({ length: vacancies }, (_, at) => (
        <li key={`vacant ${at}`} class="vacant">
          <small>vacant</small>
        </li>
      ))}
    </ol>
  );
}

function place(at: number, length: number): string {
  if (length === 1) return "alone";
  if (at === 0) return "head";
  return at === length - 1 ? "tail" : "middle";
}
