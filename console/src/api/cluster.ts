// Nodes, chains and keyspaces.

import { type Polled, usePoll } from "../poll";
import { get, request } from "./http";
import type * as api from "./schema";
import type { User } from "./user";

export type Node = api.NodeRow;
export type NodeStatus = api.NodeStatus;
export type SilentNode = api.SilentNode;
export type Member = api.MemberReport;
export type Chain = api.ChainReport;
export type Alarm = api.KeyspaceAlarm;
export type Keyspace = api.KeyspaceRow;
export type KeyspaceStatus = api.KeyspaceStatus;

/** What the pages know of the status also when the node knows only what gossip says. */
type Known = "asked" | "unanswered" | "alarms" | "system" | "system_answered" | "has_majority" | "chains";
type Status = Pick<api.ClusterStatus, Known> & Partial<Omit<api.ClusterStatus, Known | "nodes">>;

export type Plan = api.RebalancePlan;

export interface Cluster extends Status {
  nodes: Node[];
  statuses: NodeStatus[];
  /** Empty until they are known. */
  keyspaces: KeyspaceStatus[];
  /** Why they are missing or outdated. */
  keyspacesFailure?: string;
  /** Why the status is missing, if the node knows only what gossip says. */
  undecided?: string;
}

export type RoundTrip = api.RoundTrip;

/** The nodes of the last answer, to which the user can turn when this node is gone. */
export let otherNodes: Node[] = [];

/** The cluster, as far as the user may see it. Keyspaces are asked for apart: without a majority, the right to see them is not known. */
export function useCluster(user: User): Polled<Cluster> {
  const maySee = user.mayList("node");
  const cluster = usePoll("", 1000, maySee ? loadCluster : undefined);
  const keyspaces = usePoll("", 1000, maySee && user.mayList("keyspace") ? loadKeyspaceStatus : undefined);
  const added = { keyspaces: keyspaces.value ?? [], keyspacesFailure: keyspaces.failure?.message };
  return { ...cluster, value: cluster.value && { ...cluster.value, ...added } };
}

async function loadCluster(signal: AbortSignal): Promise<Omit<Cluster, "keyspaces">> {
  const { asked, nodes } = await get<api.NodeList>("v1/nodes", signal);
  otherNodes = nodes.filter((node) => node.node !== asked && node.standing === "alive");
  try {
    const status = await get<api.ClusterStatus>("v1/status", signal);
    return { ...status, nodes, statuses: status.nodes };
  } catch (error) {
    const nothing = { statuses: [], unanswered: [], alarms: [], system: [], system_answered: [], chains: [] };
    return { ...nothing, asked, nodes, has_majority: false, undecided: (error as Error).message };
  }
}

async function loadKeyspaceStatus(signal: AbortSignal): Promise<KeyspaceStatus[]> {
  return (await get<api.KeyspaceStatusList>("v1/status/keyspaces", signal)).keyspaces;
}

export async function loadRoundTrips(signal: AbortSignal): Promise<RoundTrip[]> {
  return (await get<api.RoundTripList>("v1/status/round-trips", signal)).round_trips;
}

export async function loadKeyspaces(signal: AbortSignal): Promise<Keyspace[]> {
  return (await get<api.KeyspaceList>("v1/keyspaces", signal)).keyspaces;
}

/** Makes a linearizable read. The reason is empty if the node serves. */
export function loadHealth(signal: AbortSignal): Promise<{ reason: string }> {
  return request("GET", "health", { signal, despite: 503 });
}

/** The members without the joiner. */
export function admitted(chain: Chain): Member[] {
  return chain.members.filter((member) => member.place !== "joiner");
}

export function keyspaceOf(cluster: Cluster, { keyspace }: { keyspace: number }): KeyspaceStatus | undefined {
  return cluster.keyspaces.find((one) => one.keyspace === keyspace);
}

/** The name that people use: for a shard such as `users:2`, that of the hashed keyspace. */
export function called(name: string): string {
  return name.split(":")[0] ?? name;
}

export function chainName(cluster: Cluster, chain: { keyspace: number }): string {
  return keyspaceOf(cluster, chain)?.name ?? (chain.keyspace === 0 ? "default" : `keyspace ${chain.keyspace}`);
}

export const loadPlan = (signal: AbortSignal) => get<Plan>("v1/rebalance", signal);
export const switchRebalancing = (on: boolean) => request("POST", "v1/rebalance", { json: { on } });
export const disarm = ({ node, alarm }: Alarm) => request("DELETE", `v1/alarms?node=${node}&alarm=${alarm}`);
export const drain = (node: number) => request("POST", `v1/nodes/${node}/drain`);
export const restore = (node: number) => request("POST", `v1/nodes/${node}/restore`);
export const resize = (chain: Chain, length: number) =>
  request("POST", `v1/chains/${chain.keyspace}/length`, { json: { length } });
export const move = (keyspace: Keyspace, on: number[]) =>
  request("POST", `v1/keyspaces/${encodeURIComponent(keyspace.name)}/move`, { json: { on } });
