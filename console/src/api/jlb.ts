// The fleet of JLB. For each answer, the node asks all machines.

import { fromText } from "../bytes";
import { get, type Int, request } from "./http";

/** The permissions on this key decide who sees the fleet, and who changes it. */
export const FLEET_KEY = fromText("quorate/jlb/fleet");

export interface Traffic {
  packets: Int;
  bytes: Int;
}

export interface Report {
  path: string | null;
  /** Nodes of earlier releases leave out the optional fields. */
  path_notes?: string[];
  weight?: number | null;
  /** The reason, by service. */
  unfit?: Record<string, string>;
  /** By reason. */
  rejections?: Record<string, Int>;
  /** By role. */
  flows: Record<string, Int>;
  load: number | null;
  limit: number | null;
  rejected: Int;
  xdp_packets: Int;
  user_space_packets: Int;
  /** By reason. */
  dropped: Record<string, Int>;
}

export interface Machine {
  address: string;
  roles: string[];
  services?: string[];
  draining: boolean;
  state: string;
  report: Report | null;
}

export interface Service {
  service: string;
  hosts: number;
  fit_hosts?: number | null;
  announced_by?: number;
  probe?: { took_us: Int; error: string | null } | null;
  traffic: Traffic;
}

export interface Fleet {
  /** 0 if the cluster has no fleet. */
  revision: Int;
  machines: Machine[];
  services: Service[];
  /** The hosts that are drained and not in the fleet. */
  away: string[];
  problems: string[];
}

export interface MeasuredFleet extends Fleet {
  /** By `performance.now()`. */
  at: number;
  counters: Map<string, number>;
  /** How much each counter rose in a second, since the answer before. */
  rates: Map<string, number>;
}

export interface Sighting {
  machine: string;
  role: string;
  service: string;
  host: string;
  decided_by: string | null;
  since_ms: Int | null;
}

export interface Way {
  sightings: Sighting[];
  silent: string[];
}

export async function loadFleet(signal: AbortSignal, last: MeasuredFleet | undefined): Promise<MeasuredFleet> {
  const fleet = await get<Fleet>("v1/jlb", signal);
  const at = performance.now();
  const counters = new Map<string, number>();
  for (const { address, report } of fleet.machines) {
    if (!report) continue;
    counters.set(`packets ${address}`, Number(report.xdp_packets) + Number(report.user_space_packets));
    for (const [reason, count] of Object.entries(report.dropped)) counters.set(`${reason} ${address}`, Number(count));
  }
  // The sum of a service leaps when an ingress begins to answer again.
  const answering = ({ machines }: Fleet) => machines.map((one) => one.report && one.address).join();
  const isComparable = !last || answering(last) === answering(fleet);
  for (const { service, traffic } of fleet.services) {
    counters.set(`packets ${service}`, Number(traffic.packets));
    counters.set(`bytes ${service}`, Number(traffic.bytes));
  }
  const rates = new Map<string, number>();
  for (const [name, now] of isComparable ? counters : []) {
    const before = last?.counters.get(name);
    if (last && before !== undefined && before <= now) rates.set(name, ((now - before) * 1000) / (at - last.at));
  }
  return { ...fleet, at, counters, rates };
}

export function loadWay(client: string, signal: AbortSignal): Promise<Way> {
  return get(`v1/jlb/flows/${encodeURIComponent(client)}`, signal);
}

export const drain = (address: string) => request("POST", `v1/jlb/machines/${address}/drain`);
export const undrain = (address: string) => request("POST", `v1/jlb/machines/${address}/undrain`);
export const remove = (address: string) => request("DELETE", `v1/jlb/machines/${address}`);
