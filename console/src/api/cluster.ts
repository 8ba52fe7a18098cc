// Nodes, chains and keyspaces, with the fields of `/v1` that the pages use.

import { type Polled, usePoll } from "../poll";
import { get, type Int, request } from "./http";
import type { User } from "./user";

export interface Node {
  node: number;
  name: string;
  standing: "alive" | "suspected" | "dead" | "left" | "unknown";
  wanted?: "in service" | "draining" | "leaving" | "removed";
  client?: string;
  zone?: string;
  version?: string;
}

export interface Chain {
  keyspace: number;
  wanted: number;
  least_copies: number;
  held: boolean;
  members: { node: number }[];
  joiner: number | null;
  own: { standing: string; lease_ms: Int; last: Int; committed: Int; sync_ms: Int; trouble: string | null };
}

export interface Keyspace {
  keyspace: number;
  name: string;
  prefix: string;
  replication: "chain" | "consensus" | "quorum" | "gossip" | "local";
  nodes: number[];
  revision: Int | null;
  moves_to?: number[];
  sleeps?: boolean;
}

export interface Cluster {
  /** The node that answered. */
  asked: number;
  nodes: Node[];
  /** The members of the `_system` log. */
  system: number[];
  chains: Chain[];
  keyspaces: Keyspace[];
  /** Why chains and keyspaces are missing, if the node knows only what gossip says. */
  undecided?: string;
}

/** The nodes of the last answer, to which the user can turn when this node is gone. */
export let otherNodes: Node[] = [];

/** The cluster, as far as the user may see it. */
export function useCluster(user: User): Polled<Cluster> {
  const mayListKeyspaces = user.mayList("keyspace");
  const load = (signal: AbortSignal) => loadCluster(signal, mayListKeyspaces);
  return usePoll(String(mayListKeyspaces), 1000, user.mayList("node") ? load : undefined);
}

async function loadCluster(signal: AbortSignal, mayListKeyspaces: boolean): Promise<Cluster> {
  const { asked, nodes } = await get<{ asked: number; nodes: Node[] }>("v1/nodes", signal);
  otherNodes = nodes.filter((node) => node.node !== asked && node.standing === "alive");
  try {
    const { system, chains } = await get<{ system: number[]; chains: Chain[] }>("v1/chains", signal);
    const keyspaces = mayListKeyspaces ? await loadKeyspaces(signal) : [];
    return { asked, nodes, system, chains, keyspaces };
  } catch (error) {
    return { asked, nodes, system: [], chains: [], keyspaces: [], undecided: (error as Error).message };
  }
}

export async function loadKeyspaces(signal: AbortSignal): Promise<Keyspace[]> {
  return (await get<{ keyspaces: Keyspace[] }>("v1/keyspaces", signal)).keyspaces;
}

export interface Health {
  /** Empty if the node serves. */
  reason: string;
  /** How long the check took, which is a linearizable read, as the browser sees it. */
  tookMs: number;
}

export async function loadHealth(signal: AbortSignal): Promise<Health> {
  const began = performance.now();
  const { reason } = await request<{ reason: string }>("GET", "health", { signal, despite: 503 });
  return { reason, tookMs: performance.now() - began };
}

export function keyspaceOf(cluster: Cluster, chain: Chain): Keyspace | undefined {
  return cluster.keyspaces.find((keyspace) => keyspace.keyspace === chain.keyspace);
}

/** The name that people use: for a shard such as `users:2`, that of the hashed keyspace. */
export function called(name: string): string {
  return name.split(":")[0] ?? name;
}

export function chainName(cluster: Cluster, chain: Chain): string {
  return keyspaceOf(cluster, chain)?.name ?? (chain.keyspace === 0 ? "default" : `keyspace ${chain.keyspace}`);
}

export const drain = (node: number) => request("POST", `v1/nodes/${node}/drain`);
export const restore = (node: number) => request("POST", `v1/nodes/${node}/restore`);
export const resize = (chain: Chain, length: number) =>
  request("POST", `v1/chains/${chain.keyspace}/length`, { json: { length } });
export const move = (keyspace: Keyspace, on: number[]) =>
  request("POST", `v1/keyspaces/${encodeURIComponent(keyspace.name)}/move`, { json: { on } });
