// Where the boxes of the picture stand. Each role has a column. A machine is one frame across the columns of its roles, with a slot
// for each role. All text stays in the first column of its frame, so that the gaps between the columns are free for lines.
//
// Rejected: a box in each column for a machine with several roles, because two machines would look like six.

import { type AddressBox, type Box, type MachineBox, ROLES, type Topology } from "./topology";

export const PADDING = 9;
export const LINE_HEIGHT = 16;
const GAP = 52;
/** Above the boxes are the headings, and below these the lanes of broken links. */
export const TOP = 46;
const SLOT_HEIGHT = 24;
const ROW_GAP = 12;
const COLUMN_WIDTH_MIN = 124;
const CLIENTS_WIDTH = 68;
const TITLE_CHARACTER_WIDTH = 7.9;
const LINE_CHARACTER_WIDTH = 6.7;
const HEADINGS = ["Ingresses", "Trackers", "Hosts", "Egresses"];

export interface Rect {
  x: number;
  y: number;
  width: number;
  height: number;
}

export interface Column {
  heading: string;
  x: number;
  width: number;
}

export interface Slot extends Rect {
  role: string;
}

export type PlacedAddress = AddressBox & Rect;
export type PlacedMachine = MachineBox & Rect & { slots: Slot[] };

export interface Layout {
  width: number;
  height: number;
  /** The addresses, and then the roles. */
  columns: Column[];
  clients: Rect;
  addresses: PlacedAddress[];
  machines: PlacedMachine[];
}

export function layOut({ addresses, machines }: Topology): Layout {
  const hasEgress = machines.some(({ roles }) => roles.includes("egress"));
  const headings = hasEgress ? HEADINGS : HEADINGS.slice(0, -1);
  const first = { heading: "Addresses", x: CLIENTS_WIDTH + GAP / 2, width: widthOf(addresses) };
  const columns: Column[] = [];
  let x = first.x + first.width + GAP;
  for (const [at, heading] of headings.entries()) {
    const width = widthOf(machines.filter(({ roles }) => (roles[0] ?? ROLES[0]) === ROLES[at]));
    columns.push({ heading, x, width });
    x += width + GAP;
  }
  const placedAddresses = placeAddresses(addresses, first);
  const placedMachines = placeMachines(machines, columns);
  const clients = {
    x: 1,
    y: middle(placedAddresses[0] ?? { y: TOP, height: 32 }) - 16,
    width: CLIENTS_WIDTH,
    height: 32,
  };
  const bottoms = [clients, ...placedAddresses, ...placedMachines].map(({ y, height }) => y + height);
  return {
    width: x - GAP / 2,
    height: Math.max(...bottoms) + PADDING,
    columns: [first, ...columns],
    clients,
    addresses: placedAddresses,
    machines: placedMachines,
  };
}

function placeAddresses(addresses: AddressBox[], { x, width }: Column): PlacedAddress[] {
  const placed: PlacedAddress[] = [];
  let y = TOP;
  for (const address of addresses) {
    const height = textHeight(address);
    placed.push({ ...address, x, y, width, height });
    y += height + ROW_GAP;
  }
  return placed;
}

/** Each frame moves up as far as it can. Those with several roles go first, and those without a role span all columns at the end. */
function placeMachines(machines: MachineBox[], columns: Column[]): PlacedMachine[] {
  const tops = columns.map(() => TOP);
  return machines
    .toSorted((one, other) => other.roles.length - one.roles.length)
    .map((machine) => {
      const own = machine.roles.map((role) => ROLES.indexOf(role));
      const start = own[0] ?? 0;
      const end = (own.at(-1) ?? columns.length - 1) + 1;
      const spanned = columns.slice(start, end);
      const x = Math.min(...spanned.map((column) => column.x));
      const y = Math.max(...tops.slice(start, end));
      const width = Math.max(...spanned.map(right)) - x;
      const slots = columns.flatMap((column, at) =>
        own.includes(at) ? [slot(ROLES[at], column, y + textHeight(machine) - 3)] : [],
      );
      const height = textHeight(machine) + (slots.length > 0 ? SLOT_HEIGHT + PADDING - 3 : 0);
      tops.fill(y + height + ROW_GAP, start, end);
      return { ...machine, x, y, width, height, slots };
    });
}

function slot(role = "", { x, width }: Column, y: number): Slot {
  return { role, x: x + PADDING, y, width: width - 2 * PADDING, height: SLOT_HEIGHT };
}

function widthOf(boxes: Box[]): number {
  const titles = boxes.map(({ title }) => title.length * TITLE_CHARACTER_WIDTH);
  const lines = boxes.flatMap((box) => box.lines.map(({ text }) => text.length * LINE_CHARACTER_WIDTH));
  return Math.ceil(Math.max(COLUMN_WIDTH_MIN, ...titles, ...lines)) + 2 * PADDING;
}

function textHeight({ lines }: Box): number {
  return (lines.length + 1) * LINE_HEIGHT + 14;
}

export const right = ({ x, width }: Pick<Rect, "x" | "width">) => x + width;
export const middle = ({ y, height }: Pick<Rect, "y" | "height">) => y + height / 2;
