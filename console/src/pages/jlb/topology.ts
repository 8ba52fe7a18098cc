// What the picture of a fleet shows: a box for each address and each machine, and the links that are broken.
//
// A large fleet is folded. Among the machines with the same roles, those on the way of the flow stay in sight first, then those in
// trouble. One box counts the rest.

import type { Fleet, Machine, Service, Sighting } from "../../api/jlb";
import { count } from "../../format";
import type { Tone } from "../../parts/basics";

/** In the order in which a packet meets them. */
export const ROLES = ["ingress", "tracker", "host-agent", "egress"];
/** The boxes of a folded group, with the one that counts the rest. */
const GROUP_BOXES_MAX = 6;
const LISTED_MAX = 3;
const TONES: Record<string, Tone> = { up: "good", "no answer": "error", draining: "info", away: "plain" };
/** So that colour is not the only sign of a state. */
const SIGNS: Record<Tone, string> = { good: "✓", error: "✕", warning: "!", info: "–", plain: "–" };

export type Extent = "folded" | "all";

export interface Line {
  text: string;
  tone?: Tone;
}

export interface Box {
  /** An address, unless the box counts others. */
  id: string;
  title: string;
  lines: Line[];
  tone?: Tone;
  /** How many addresses or machines the box stands for. */
  size: number;
}

export interface AddressBox extends Box {
  holders: string[];
}

export interface MachineBox extends Box {
  /** In the order of `ROLES`. */
  roles: string[];
}

/** The machines that fail to reach `to` directly, and in the same manner. */
export interface BrokenLink {
  from: string[];
  to: string;
  /** The machine that passes their packets on. Without one, they do not reach `to` at all. */
  relay?: string;
}

export interface Topology {
  addresses: AddressBox[];
  machines: MachineBox[];
  links: BrokenLink[];
}

export function topologyOf(fleet: Fleet, sightings: Sighting[], extent: Extent): Topology {
  const links = brokenLinks(fleet.machines);
  return {
    addresses: addressBoxes(fleet, sightings, extent),
    machines: machineBoxes(fleet, sightings, links, extent),
    links,
  };
}

function addressBoxes({ services, machines }: Fleet, sightings: Sighting[], extent: Extent): AddressBox[] {
  const byAddress = grouped(services, ({ service }) => addressOf(service));
  const boxes = [...byAddress].map(([address, own]) => addressBox(address, own, machines));
  const onWay = sightings.map(({ service }) => addressOf(service));
  const { kept, rest } = fold(boxes, extent, (box) => [onWay.includes(box.id), box.tone !== undefined]);
  if (rest.length === 0) return kept;
  const troubled = rest.filter((box) => box.tone).length;
  const lines: Line[] = troubled > 0 ? [{ text: `${troubled} in trouble`, tone: "warning" }] : [];
  return [...kept, { id: "rest", title: `${rest.length} more`, lines, size: rest.length, holders: [] }];
}

function addressBox(address: string, services: Service[], machines: Machine[]): AddressBox {
  const reporting = machines.filter(({ report }) => report?.held?.includes(address)).map((one) => one.address);
  const holders = [...new Set([...reporting, ...services.flatMap((one) => one.held_by ?? [])])];
  const lines: Line[] = services.slice(0, LISTED_MAX).map(({ service, name }) => {
    return { text: `${service.slice(service.lastIndexOf(":") + 1)} ${name ?? ""}`.trim() };
  });
  if (services.length > LISTED_MAX) lines.push({ text: `and ${services.length - LISTED_MAX} more` });
  for (const holder of holders)
    lines.push({ text: `held by ${holder}`, tone: holders.length > 1 ? "warning" : undefined });
  const announcing = services[0]?.announced_by;
  if (announcing) lines.push({ text: `announced by ${announcing}` });
  if (services.some((one) => one.hosts === 0 || one.fit_hosts === 0))
    lines.push({ text: "✕ no fit host", tone: "error" });
  if (services.some((one) => one.probe?.error)) lines.push({ text: "✕ probe fails", tone: "error" });
  return { id: address, title: address, lines, tone: worstTone(lines), size: 1, holders };
}

function machineBoxes(fleet: Fleet, sightings: Sighting[], links: BrokenLink[], extent: Extent): MachineBox[] {
  const all = [...fleet.machines, ...absentHosts(fleet)];
  const groups = grouped(all.toSorted(byFirstRole), (machine) => rolesOf(machine).join());
  const claims = (machine: Machine) => [
    sightings.some((one) => one.machine === machine.address),
    machine.state === "no answer",
    links.some(({ to }) => to === machine.address),
    machine.state !== "up" || unfitReasons(machine).length > 0,
    Boolean(machine.report?.held?.length),
    links.some(({ from }) => from.includes(machine.address)),
  ];
  return [...groups.values()].flatMap((group) => {
    const { kept, rest } = fold(group, extent, claims);
    const boxes = kept.map((machine) => machineBox(machine, links));
    return rest.length > 0 ? [...boxes, restBox(rest)] : boxes;
  });
}

function absentHosts({ machines, away, missing = [] }: Fleet): Machine[] {
  const absent = [...new Set([...away, ...missing])].filter((host) => !machines.some((one) => one.address === host));
  return absent.map((address) => {
    const draining = away.includes(address);
    return { address, roles: ["host-agent"], draining, state: draining ? "away" : "missing", report: null };
  });
}

function machineBox(machine: Machine, links: BrokenLink[]): MachineBox {
  const { address, state } = machine;
  const lines = [stateLine(state, state)];
  if (machine.draining && state !== "draining") lines.push(stateLine("draining", "drained"));
  for (const reason of unfitReasons(machine)) lines.push({ text: `! ${reason}`, tone: "warning" });
  const cutOff = links.find(({ to, relay }) => to === address && !relay);
  if (cutOff) lines.push({ text: `✕ ${count(cutOff.from.length, "broken link")}`, tone: "error" });
  return { id: address, title: address, lines, tone: worstTone(lines), size: 1, roles: rolesOf(machine) };
}

function restBox(rest: Machine[]): MachineBox {
  const roles = ROLES.filter((role) => rest[0]?.roles.includes(role));
  const byState = grouped(rest, (one) => (one.state === "up" && unfitReasons(one).length > 0 ? "unfit" : one.state));
  const lines = [...byState].map(([state, some]) => stateLine(state, `${some.length} ${state}`));
  return { id: `rest ${roles}`, title: `${rest.length} more`, lines, size: rest.length, roles };
}

/** The links without any way come first. */
function brokenLinks(machines: Machine[]): BrokenLink[] {
  const links = new Map<string, BrokenLink>();
  const add = (from: string, to: string, relay?: string) => {
    const link = links.get(`${to} ${relay}`) ?? { from: [], to, relay };
    link.from.push(from);
    links.set(`${to} ${relay}`, link);
  };
  for (const { address, report } of machines) {
    for (const peer of report?.silent ?? []) add(address, peer);
  }
  for (const { address, report } of machines) {
    for (const [peer, relay] of Object.entries(report?.detours ?? {})) add(address, peer, relay);
  }
  return [...links.values()];
}

/** Keeps the items with the best claims, in their order. An earlier claim outweighs all later ones. */
function fold<T>(all: T[], extent: Extent, claims: (item: T) => boolean[]): { kept: T[]; rest: T[] } {
  if (extent === "all" || all.length <= GROUP_BOXES_MAX) return { kept: all, rest: [] };
  const weighed = all.map((item) => ({
    item,
    weight: claims(item).reduce((sum, holds) => 2 * sum + Number(holds), 0),
  }));
  weighed.sort((one, other) => other.weight - one.weight);
  const best = new Set(weighed.slice(0, GROUP_BOXES_MAX - 1).map(({ item }) => item));
  return { kept: all.filter((item) => best.has(item)), rest: all.filter((item) => !best.has(item)) };
}

/** Machines without a role come last. */
export function byFirstRole(one: Machine, other: Machine): number {
  const place = ({ roles }: Machine) => [...ROLES.map((role) => roles.includes(role)), true].indexOf(true);
  return place(one) - place(other);
}

export function toneOf(state: string): Tone {
  return TONES[state] ?? "warning";
}

/** Why a host wants no new flows of some service, each reason once. */
export function unfitReasons({ report }: Machine): string[] {
  const reasons = [...new Set(Object.values(report?.unfit ?? {}))];
  return reasons.map((reason) => (reason === "probe" ? "probe fails" : reason.replace("_", " ")));
}

/** The address in `203.0.113.1:80/tcp` or `[2001:db8::1]:80/tcp`. */
export function addressOf(service: string): string {
  return service.slice(0, service.lastIndexOf(":")).replace(/[[\]]/g, "");
}

export function listed(names: string[]): string {
  const first = names.slice(0, LISTED_MAX).join(", ");
  return names.length > LISTED_MAX ? `${first} and ${names.length - LISTED_MAX} more` : first;
}

function rolesOf({ roles }: Machine): string[] {
  return ROLES.filter((role) => roles.includes(role));
}

function stateLine(state: string, text: string): Line {
  const tone = toneOf(state);
  return { text: `${SIGNS[tone]} ${text}`, tone };
}

function worstTone(lines: Line[]): Tone | undefined {
  return (["error", "warning"] as const).find((tone) => lines.some((line) => line.tone === tone));
}

function grouped<T>(items: T[], keyOf: (item: T) => string): Map<string, T[]> {
  const groups = new Map<string, T[]>();
  for (const item of items) {
    const group = groups.get(keyOf(item)) ?? [];
    group.push(item);
    groups.set(keyOf(item), group);
  }
  return groups;
}
