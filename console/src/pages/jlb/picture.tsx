// The fleet as a picture, from the clients on the left to the egresses on the right. The flow that was looked up is lit.
//
// biome-ignore-all lint/a11y/useSemanticElements: SVG has no elements for lists
// biome-ignore-all lint/a11y/noInteractiveElementToNoninteractiveRole: a group of SVG is not interactive

import { useState } from "preact/hooks";
import type { Fleet, Sighting, Way } from "../../api/jlb";
import { count } from "../../format";
import { Card } from "../../parts/basics";
import { type Edge, edgesOf, STAGES } from "./edges";
import { type Layout, LINE_HEIGHT, layOut, middle, PADDING, type PlacedMachine, type Rect, type Slot } from "./layout";
import { addressOf, type Box, type BrokenLink, type Extent, listed, topologyOf } from "./topology";

/** A wide picture shrinks to this share of its size, and then scrolls. */
const SCALE_MIN = 0.85;
const LINKS_LISTED_MAX = 6;
const MEANINGS: Record<Edge["kind"], string> = {
  rail: "any to any",
  holder: "holds the address",
  detour: "only by a detour",
  silent: "no way",
  taken: "the way of the flow",
};

export function Picture({ fleet, way }: { fleet: Fleet; way?: Way }) {
  const [extent, setExtent] = useState<Extent>("folded");
  const sightings = way?.sightings ?? [];
  const topology = topologyOf(fleet, sightings, extent);
  if (topology.machines.length === 0) return null;
  const layout = layOut(topology);
  const edges = edgesOf(layout, topology.links, sightings);
  const isFolded = [...topology.addresses, ...topology.machines].some(({ size }) => size > 1);
  const toggle = (isFolded || extent === "all") && (
    <button type="button" onClick={() => setExtent(isFolded ? "all" : "folded")}>
      {isFolded ? "Show all" : "Show fewer"}
    </button>
  );
  return (
    <Card title="Fleet" tools={toggle}>
      {/* biome-ignore lint/a11y/noNoninteractiveTabindex: the keyboard scrolls a large picture */}
      <section class="graph fleet" aria-label="Picture of the fleet" tabIndex={0}>
        <Drawing layout={layout} edges={edges} sightings={sightings} />
      </section>
      <BrokenLinks links={topology.links} />
      <Legend layout={layout} edges={edges} />
    </Card>
  );
}

function Drawing({ layout, edges, sightings }: { layout: Layout; edges: Edge[]; sightings: Sighting[] }) {
  const { width, height, columns, clients, addresses, machines } = layout;
  const litAddresses = sightings.map(({ service }) => addressOf(service));
  return (
    <svg
      viewBox={`0 0 ${width} ${height}`}
      style={{ minWidth: `${width * SCALE_MIN}px`, maxWidth: `${width}px` }}
      role="none"
    >
      {Object.keys(MEANINGS).map((kind) => (
        <marker
          key={kind}
          id={`head-${kind}`}
          class={kind}
          refX={8}
          refY={4}
          markerWidth={8}
          markerHeight={8}
          markerUnits="userSpaceOnUse"
          orient="auto"
        >
          <path d="M0 0l8 4-8 4z" />
        </marker>
      ))}
      {columns.map(({ heading, x, width }) => (
        <text key={heading} class="heading" x={x + width / 2} y={14}>
          {heading}
        </text>
      ))}
      <Pill at={clients} text="clients" kind={sightings.length > 0 ? "lit" : ""} />
      <g role="list" aria-label="Addresses">
        {addresses.map((address) => (
          <g key={address.id} role="listitem" class={litAddresses.includes(address.id) ? "lit" : undefined}>
            <Frame box={address} />
          </g>
        ))}
      </g>
      <g role="list" aria-label="Machines">
        {machines.map((machine) => (
          <MachineFrame
            key={machine.id}
            machine={machine}
            seen={sightings.filter((one) => one.machine === machine.id)}
          />
        ))}
      </g>
      {edges.map(({ kind, path }, at) => (
        <path key={at} class={`edge ${kind}`} d={path} marker-end={`url(#head-${kind})`} />
      ))}
    </svg>
  );
}

function MachineFrame({ machine, seen }: { machine: PlacedMachine; seen: Sighting[] }) {
  const { x, width, slots, size } = machine;
  return (
    <g role="listitem">
      <Frame box={machine} />
      {slots.length !== 1 && (
        <text class="aside" x={x + width - PADDING} y={machine.y + LINE_HEIGHT + 3}>
          {slots.length === 0 ? "no role" : `${size > 1 ? "each has" : "one machine,"} ${slots.length} roles`}
        </text>
      )}
      {slots.map((slot) => (
        <Role key={slot.role} slot={slot} seen={seen} />
      ))}
    </g>
  );
}

/** A role on the way of the flow shows the number and the name of its stage. */
function Role({ slot, seen }: { slot: Slot; seen: Sighting[] }) {
  const steps = STAGES.map((step, at) => ({ ...step, number: at + 1 }));
  const own = steps.filter(({ stage, role }) => role === slot.role && seen.some((one) => one.role === stage));
  const name = slot.role.replace("-agent", "");
  if (own.length === 0) return <Pill at={slot} text={name} kind="role" />;
  const numbers = own.map(({ number }) => number).join(", ");
  return <Pill at={slot} text={`${numbers} ${own.length > 1 ? name : own[0]?.stage}`} kind="role lit" />;
}

function Frame({ box: { x, y, width, height, title, lines, tone, size } }: { box: Box & Rect }) {
  const baseline = (line: number) => y + (line + 1) * LINE_HEIGHT + 3;
  return (
    <>
      <rect class={`box ${tone ?? ""} ${size > 1 ? "rest" : ""}`} {...{ x, y, width, height }} rx={7} />
      <text class="name line" x={x + PADDING} y={baseline(0)}>
        {title}
      </text>
      {lines.map((line, at) => (
        <text key={at} class={`line ${line.tone ?? ""}`} x={x + PADDING} y={baseline(at + 1)}>
          {line.text}
        </text>
      ))}
    </>
  );
}

function Pill({ at, text, kind }: { at: Rect; text: string; kind: string }) {
  const { x, y, width, height } = at;
  return (
    <g class={`pill ${kind}`}>
      <rect {...{ x, y, width, height }} rx={height / 2} />
      <text x={x + width / 2} y={middle(at) + 4}>
        {text}
      </text>
    </g>
  );
}

function BrokenLinks({ links }: { links: BrokenLink[] }) {
  if (links.length === 0) return null;
  const further = links.length - LINKS_LISTED_MAX;
  return (
    <ul class="more broken-links" aria-label="Broken links">
      {links.slice(0, LINKS_LISTED_MAX).map(({ from, to, relay }) => (
        <li key={`${to} ${relay}`} class={relay ? "warning" : "error"}>
          {listed(from)} {relay ? `can reach ${to} only through ${relay}` : `cannot reach ${to}`}
        </li>
      ))}
      {further > 0 && <li>and {count(further, "more broken link")}</li>}
    </ul>
  );
}

function Legend({ layout, edges }: { layout: Layout; edges: Edge[] }) {
  const drawn = Object.entries(MEANINGS).filter(([kind]) => edges.some((edge) => edge.kind === kind));
  const hasEgress = layout.machines.some(({ roles }) => roles.includes("egress"));
  return (
    <div class="more legend fleet">
      <b>{hasEgress ? "Replies leave through the egresses." : "Hosts reply directly to clients."}</b>
      {drawn.map(([kind, meaning]) => (
        <span key={kind}>
          <svg viewBox="0 0 24 8" aria-hidden="true">
            <path class={`edge ${kind}`} d="M0,4H24" />
          </svg>
          {meaning}
        </span>
      ))}
    </div>
  );
}
