// Whether all is well, and if not, what is wrong and what follows from it.

import { type Chain, type Cluster, chainName, type Health, keyspaceOf, type Node } from "./api/cluster";
import { count } from "./format";

export interface Finding {
  severity: "error" | "warning" | "info";
  what: string;
  why: string;
}

/** The worst first. */
export function findings(cluster: Cluster | undefined, health: Health | undefined): Finding[] {
  const all = [
    health && ofHealth(health),
    cluster && ofMajority(cluster),
    ...(cluster?.nodes.map(ofNode) ?? []),
    ...(cluster?.chains.map((chain) => ofChain(cluster, chain)) ?? []),
  ];
  const ofSeverity = (severity: string) => all.filter((one): one is Finding => one?.severity === severity);
  return ["error", "warning", "info"].flatMap(ofSeverity);
}

function ofHealth({ reason }: Health): Finding | undefined {
  const error = (what: string, why: string): Finding => ({ severity: "error", what, why });
  switch (reason) {
    case "":
      return undefined;
    case "ALARM NOSPACE":
      return error("The store is out of space", "Writes are refused. Delete keys, compact, and disarm the alarm.");
    case "ALARM CORRUPT":
      return error("The alarm CORRUPT is raised", "The data of a member may be damaged.");
    case "RAFT NO LEADER":
      return error("This node does not serve", "It reaches no node that orders writes.");
    default:
      return error("This node does not serve", reason.replace(/^RANGE ERROR:(etcdserver: )?/, "A read failed: "));
  }
}

function ofMajority({ system, nodes, undecided }: Cluster): Finding | undefined {
  if (undecided) {
    return { severity: "error", what: "This node cannot tell the members of the chains", why: undecided };
  }
  const alive = nodes.filter((node) => system.includes(node.node) && node.standing === "alive").length;
  if (alive * 2 > system.length) return undefined;
  const why = `It hears ${alive} of the ${system.length} nodes that vote. Without a majority, no chain can replace a member.`;
  return { severity: "error", what: "This node reaches no majority", why };
}

const ABSENCES = {
  suspected: ["is suspected", "It has missed a probe, and may still answer."],
  dead: ["is dead", "It no longer answers the probes of the other nodes."],
  left: ["has stopped", "It said that it leaves."],
  unknown: ["has not been heard of", "It has not started, or cannot reach this node."],
} as const;

function ofNode({ node, standing, wanted }: Node): Finding | undefined {
  if (wanted === "removed") return undefined;
  if (standing !== "alive") {
    const [what, why] = ABSENCES[standing];
    return { severity: "warning", what: `Node ${node} ${what}`, why };
  }
  if (wanted === "draining" || wanted === "leaving") {
    return { severity: "info", what: `Node ${node} is ${wanted}`, why: "Other nodes take its places where they can." };
  }
  return undefined;
}

function ofChain(cluster: Cluster, chain: Chain): Finding | undefined {
  const name = chainName(cluster, chain);
  const length = chain.members.length;
  const isGone = (node: Node) => node.standing === "dead" || node.standing === "left";
  const gone = cluster.nodes.filter((node) => isGone(node) && chain.members.some((one) => one.node === node.node));
  const copies = length - gone.length;
  if (chain.held) {
    return {
      severity: "error",
      what: `Writes to ${name} wait`,
      why: "A member has lost its data, and too few are left.",
    };
  }
  if (gone.length > 0 && copies < chain.least_copies) {
    const why = `Its chain needs ${count(chain.least_copies, "member")}, and has ${copies} alive.`;
    return { severity: "error", what: `Writes to ${name} wait`, why };
  }
  if (chain.own.trouble && !keyspaceOf(cluster, chain)?.sleeps) {
    return { severity: "warning", what: `Node ${cluster.asked} does not serve ${name}`, why: chain.own.trouble };
  }
  if (length >= chain.wanted) return undefined;
  const what = `The chain of ${name} has ${length} of ${chain.wanted} members`;
  if (chain.joiner !== null) {
    return { severity: "warning", what, why: `Node ${chain.joiner} is copying the data, and then joins.` };
  }
  const why = copies <= chain.least_copies ? "One more failure stops its writes." : "It grows when a node is free.";
  return { severity: "warning", what, why };
}
