// The lines of the picture.
//
// | line   | joins                                                             |
// |--------|-------------------------------------------------------------------|
// | rail   | all boxes of a column with all of the next                        |
// | holder | an address with the ingress that answers ARP or NDP for it        |
// | broken | a machine with a peer that it reaches by a detour, or not at all  |
// | way    | the stages of the flow that was looked up                         |
//
// Rejected: a line for each pair of machines, because 10 trackers and 80 hosts would need 800.

import type { Sighting } from "../../api/jlb";
import { type Layout, middle, PADDING, type Rect, right, TOP } from "./layout";
import { addressOf, type BrokenLink, ROLES } from "./topology";

/** Each broken link that is drawn has a lane of its own. The list below the picture names further ones. */
const LANES_MAX = 4;
const LANE_WIDTH = 4;
/** How far a rail stands before the column that it feeds. */
const RAIL_INSET = 16;

/** The stages of a flow, as a sighting names them, each with the role of its machine. */
export const STAGES = [
  { stage: "ingress", role: "ingress" },
  { stage: "primary", role: "tracker" },
  { stage: "secondary", role: "tracker" },
  { stage: "host", role: "host-agent" },
];

export interface Edge {
  kind: "rail" | "holder" | "silent" | "detour" | "taken";
  path: string;
}

/** Later edges lie on top of earlier ones. */
export function edgesOf(layout: Layout, links: BrokenLink[], sightings: Sighting[]): Edge[] {
  return [...rails(layout), ...holders(layout), ...broken(layout, links), ...way(layout, sightings)];
}

function rails({ clients, addresses, machines, columns }: Layout): Edge[] {
  const slots = machines.flatMap((machine) => machine.slots);
  const routed = addresses.filter((address) => address.holders.length === 0);
  const stages = [routed, ...ROLES.map((role) => slots.filter((slot) => slot.role === role))];
  return columns.flatMap(({ x }, at) => {
    if (at === 0) return rail([clients], addresses, x - RAIL_INSET);
    return rail(stages[at - 1] ?? [], stages[at] ?? [], x - RAIL_INSET);
  });
}

function rail(sources: Rect[], targets: Rect[], x: number): Edge[] {
  if (sources.length === 0 || targets.length === 0) return [];
  const levels = [...sources, ...targets].map(middle);
  const trunk = `M${x},${Math.min(...levels)}V${Math.max(...levels)}`;
  const feeders = sources.map((source) => `M${right(source)},${middle(source)}H${x}`).join("");
  // Only the end of a path gets an arrowhead, so each target has a path.
  return targets.map((target, at) => {
    return { kind: "rail", path: `${at === 0 ? trunk + feeders : ""}M${x},${middle(target)}H${target.x}` };
  });
}

function holders(layout: Layout): Edge[] {
  return layout.addresses.flatMap((address) => {
    const slots = address.holders.flatMap((holder) => slotOf(layout, holder, "ingress"));
    return slots.map((slot): Edge => ({ kind: "holder", path: curve(address, slot) }));
  });
}

function broken({ machines }: Layout, links: BrokenLink[]): Edge[] {
  const drawn = (address: string) => machines.filter(({ id }) => id === address);
  const ends = links.flatMap(({ from, to, relay }) => {
    const sources = from.flatMap(drawn);
    return sources.length > 0 ? drawn(to).map((target) => ({ sources, target, relay })) : [];
  });
  return ends.slice(0, LANES_MAX).map(({ sources, target, relay }, lane) => {
    const offset = (lane + 3) * LANE_WIDTH;
    const level = (frame: Rect) => frame.y + PADDING + lane * (LANE_WIDTH + 2);
    const x = right(target) + offset;
    // The sources of one gap share a line, since dashes that overlap would look solid.
    const gaps = [...new Set([target, ...sources].map((frame) => right(frame) + offset))];
    const top = gaps.length > 1 ? TOP - 6 - lane * LANE_WIDTH : level(target);
    const trunks = gaps.map((gap) => {
      const levels = [target, ...sources].filter((frame) => right(frame) + offset === gap).map(level);
      return `M${gap},${Math.min(top, ...levels)}V${Math.max(...levels)}`;
    });
    const feeders = sources.map((source) => `M${right(source)},${level(source)}h${offset}`);
    const bridge = `M${Math.min(...gaps)},${top}H${Math.max(...gaps)}`;
    const path = [...feeders, ...trunks, bridge, `M${x},${level(target)}H${right(target)}`].join("");
    return { kind: relay ? "detour" : "silent", path };
  });
}

/** No line passes over a column in which no machine knows the flow. */
function way(layout: Layout, sightings: Sighting[]): Edge[] {
  const services = [...new Set(sightings.map((one) => one.service))];
  return services.flatMap((service) => {
    const address = layout.addresses.filter(({ id }) => id === addressOf(service));
    const [ingress = [], primary = [], secondary = [], host = []] = STAGES.map(({ stage, role }) => {
      const seen = sightings.filter((one) => one.service === service && one.role === stage);
      return seen.flatMap((one) => slotOf(layout, one.machine, role));
    });
    const trackers = [primary, secondary].filter((slots) => slots.length > 0);
    const paths = [
      ...join([layout.clients], address, (from, to) => elbow(from, to, to.x - RAIL_INSET)),
      ...join(address, ingress, curve),
      ...join(ingress, trackers[0] ?? [], alongRail),
      ...join(primary, secondary, loop),
      ...join(trackers.at(-1) ?? [], host, alongRail),
    ];
    return paths.map((path): Edge => ({ kind: "taken", path }));
  });
}

function join(sources: Rect[], targets: Rect[], line: (from: Rect, to: Rect) => string): string[] {
  return sources.flatMap((from) => targets.filter((to) => to !== from).map((to) => line(from, to)));
}

function slotOf({ machines }: Layout, address: string, role: string): Rect[] {
  return machines.find(({ id }) => id === address)?.slots.filter((slot) => slot.role === role) ?? [];
}

function alongRail(from: Rect, slot: Rect): string {
  return elbow(from, slot, slot.x - PADDING - RAIL_INSET);
}

function elbow(from: Rect, to: Rect, x: number): string {
  return `M${right(from)},${middle(from)}H${x}V${middle(to)}H${to.x}`;
}

/** Ends in a straight piece, so that the arrowhead points at `to`. */
function curve(from: Rect, to: Rect): string {
  const end = to.x - PADDING;
  const bend = (right(from) + end) / 2;
  return `M${right(from)},${middle(from)}C${bend},${middle(from)} ${bend},${middle(to)} ${end},${middle(to)}H${to.x}`;
}

/** Joins two slots of one column. It arrives beside the middle, where the next hop leaves. */
function loop(from: Rect, to: Rect): string {
  const arrival = middle(to) + (from.y < to.y ? -8 : 8);
  return `M${right(from)},${middle(from)}h${2 * PADDING}V${arrival}H${right(to) - 3}`;
}
