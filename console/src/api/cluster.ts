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
  roles?: string[];
  version?: string;
}

/** What a node says about itself. */
export interface NodeStatus {
  node: number;
  problems: string[];
  connections: number;
  memory_bytes: number;
  started_ms: number;
}

export interface SilentNode {
  node: number;
  reason: string;
}

/** All but the first two fields are missing if the node is silent. */
export interface Member {
  node: number;
  place: "head" | "middle" | "tail" | "alone" | "joiner";
  standing?: "member" | "joiner" | "none";
  lag?: Int | null;
  lease_ms?: Int;
  sync_ms?: Int;
  trouble?: string | null;
}

export interface Chain {
  keyspace: number;
  wanted: number;
  least_copies: number;
  condition: "whole" | "short" | "no_spare_copy" | "growing" | "waiting" | "held";
  /** Whether the joiner has a whole copy, and follows from afar. */
  is_followed?: boolean;
  /** The head first, and the joiner last. */
  members: Member[];
}

export interface Alarm {
  keyspace: number;
  node: Int;
  alarm: "NOSPACE" | "CORRUPT";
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

export interface KeyspaceStatus extends Keyspace {
  keys: Int | null;
  bytes: number | null;
  reads_per_s: number;
  writes_per_s: number;
}

interface Status {
  /** The node that answered. */
  asked: number;
  unanswered: SilentNode[];
  alarms: Alarm[];
  parked_executions?: number;
  stuck_executions?: number;
  branches_in_doubt?: number;
  /** The members of the `_system` log. */
  system: number[];
  system_answered: number[];
  has_majority: boolean;
  /** A keyspace of `null` is the `_system` log. */
  can_lose?: {
    nodes: number;
    keyspace: number | null;
    zones: { zone: string; can_lose: boolean; keyspace: number | null }[];
    advice?: string;
  } | null;
  chains: Chain[];
  /** The nodes through which work does not get. A message says what is the matter, and then what to do. */
  unfit?: { node: number; is_fault: boolean; message: string }[];
  /** The pairs of nodes whose messages go through a third one. */
  detours?: [number, number][];
}

/** How the cluster would place its chains better. */
export interface Plan {
  on: boolean;
  moving: string[];
  shifts: { name: string; before: number[]; after: number[]; why: string }[];
  pinned: string[];
}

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

export interface RoundTrip {
  from: number;
  to: number;
  ms?: number;
  /** Why there is no time. */
  reason?: string;
}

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
  const { asked, nodes } = await get<{ asked: number; nodes: Node[] }>("v1/nodes", signal);
  otherNodes = nodes.filter((node) => node.node !== asked && node.standing === "alive");
  try {
    const status = await get<Status & { nodes: NodeStatus[] }>("v1/status", signal);
    return { ...status, nodes, statuses: status.nodes };
  } catch (error) {
    const nothing = { statuses: [], unanswered: [], alarms: [], system: [], system_answered: [], chains: [] };
    return { ...nothing, asked, nodes, has_majority: false, undecided: (error as Error).message };
  }
}

async function loadKeyspaceStatus(signal: AbortSignal): Promise<KeyspaceStatus[]> {
  return (await get<{ keyspaces: KeyspaceStatus[] }>("v1/status/keyspaces", signal)).keyspaces;
}

export async function loadRoundTrips(signal: AbortSignal): Promise<RoundTrip[]> {
  return (await get<{ round_trips: RoundTrip[] }>("v1/status/round-trips", signal)).round_trips;
}

export async function loadKeyspaces(signal: AbortSignal): Promise<Keyspace[]> {
  return (await get<{ keyspaces: Keyspace[] }>("v1/keyspaces", signal)).keyspaces;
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
