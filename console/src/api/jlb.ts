// The fleet of JLB. For each answer, the node asks all machines.

import { fromText } from "../bytes";
import { get, request } from "./http";
import type * as api from "./schema";

/** The permissions on this key decide who sees the fleet, and who changes it. */
export const FLEET_KEY = fromText("quorate/jlb/fleet");

export type Traffic = api.JlbTraffic;
/** A node of an earlier release sends neither `held` nor a service's `name` and `held_by`. */
export type Report = Omit<api.JlbReport, "held"> & { held?: string[] };
/** A host that is drained and away has only these members. */
export type Machine = Pick<api.JlbMachine, "address" | "roles" | "services" | "draining" | "state"> & {
  report: Report | null;
};
export type Service = Omit<api.JlbService, "name" | "held_by"> & { name?: string | null; held_by?: string[] };
export type Fleet = Omit<api.FleetStatus, "machines" | "services"> & { machines: Machine[]; services: Service[] };

export interface MeasuredFleet extends Fleet {
  /** By `performance.now()`. */
  at: number;
  counters: Map<string, number>;
  /** How much each counter rose in a second, since the answer before. */
  rates: Map<string, number>;
}

export type Sighting = api.Seen;
export type Way = api.Way;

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
