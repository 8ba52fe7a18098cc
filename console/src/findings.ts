// Whether all is well, and if not, what is wrong and what follows from it.

import type { loadSchedules, Schedule } from "./api/backups";
import { type Alarm, admitted, type Chain, type Cluster, chainName, keyspaceOf, type Node } from "./api/cluster";
import type { ClusterEvent } from "./api/events";
import type { LiveServices, Summary } from "./api/services";
import { grantName } from "./api/workflows";
import { count, duration } from "./format";
import { link } from "./route";

const NAMES_MAX = 3;
/** An older event may be about an earlier absence of the node. */
const REASON_AGE_MAX_MS = 600_000;

type Schedules = Awaited<ReturnType<typeof loadSchedules>>;

export interface Finding {
  severity: "error" | "warning" | "info";
  what: string;
  why: string;
  /** The page that has more. */
  href?: string;
  /** Set if the user can disarm it. */
  alarm?: Alarm;
}

export function worstFirst(all: Finding[]): Finding[] {
  return ["error", "warning", "info"].flatMap((severity) => all.filter((one) => one.severity === severity));
}

/** `health` is why this node's check of health fails, if it does. */
export function findings(cluster: Cluster | undefined, health: string, events: ClusterEvent[]): Finding[] {
  if (!cluster) return ofHealth(health);
  return [
    ...ofHealth(health.startsWith("ALARM") && cluster.alarms.length > 0 ? "" : health),
    ...ofMajority(cluster),
    ...cluster.alarms.map((alarm) => ofAlarm(cluster, alarm)),
    ...cluster.nodes.flatMap((node) => ofNode(cluster, node, health, events)),
    ...ofChains(cluster),
    ...ofDetours(cluster),
    ...ofNetwork(cluster, events),
    ...ofFailingMachines(cluster),
    ...ofUnservedQueues(cluster),
    ...ofWorkflows(cluster),
  ];
}

function ofDetours({ detours }: Cluster): Finding[] {
  return (detours ?? []).map(([one, other]) => ({
    severity: "warning",
    what: `The link between nodes ${one} and ${other} is cut or loses messages`,
    why: "They talk through a third node. Check the firewalls and the MTU between them.",
    href: link("cluster"),
  }));
}

/** The newest way between two live nodes that has turned slow. A node that starts again has forgotten what it told before. */
function ofNetwork({ nodes }: Cluster, events: ClusterEvent[]): Finding[] {
  const isAlive = (number?: number) => nodes.some(({ node, standing }) => node === number && standing === "alive");
  const ends = (slow: ClusterEvent, { by, kind, node }: ClusterEvent) =>
    by === slow.by && (kind === "node.started" || (kind === "network.recovered" && node === slow.node));
  const slow = events.findLast(
    (event, at) =>
      event.kind === "network.slow" &&
      isAlive(event.by) &&
      isAlive(event.node) &&
      !events.slice(at).some((later) => ends(event, later)),
  );
  if (!slow) return [];
  const what = `The network between nodes ${slow.by} and ${slow.node} is slow`;
  return [{ severity: "warning", what, why: sentence(slow.reason ?? ""), href: link("cluster") }];
}

/** Says that the overview cannot vouch for `subject`. */
export function unknown(subject: string, why: string): Finding {
  return { severity: "info", what: `The state of ${subject} is unknown`, why: sentence(why) };
}

/** `services` are those with trouble. */
export function ofServices({ total, troubled, services, proxies, pending }: LiveServices): Finding[] {
  if (total === 0) return [];
  const down = services.filter((service) => service.unavailable);
  const found = ofUnavailable(down);
  const hindered = troubled - down.length;
  if (hindered > 0) {
    const what = `${count(hindered, "service")} ${hindered === 1 ? "has" : "have"} trouble`;
    const first = services.find((service) => !service.unavailable);
    const why = first ? `${first.name}: ${first.trouble}.` : "";
    found.push({ severity: "info", what, why, href: link("services", { troubled: "1" }) });
  }
  const why = pending ? "the proxies have yet to answer" : whyUnmeasured(proxies);
  return why ? [...found, { ...unknown("the services", why), href: link("services") }] : found;
}

function whyUnmeasured(proxies: LiveServices["proxies"]): string | undefined {
  if (proxies.length === 0) return "no proxy runs";
  const silent = proxies.filter((proxy) => !proxy.answers).map((proxy) => proxy.name);
  return silent.length > 0 ? `this node gets no report from the proxy ${listed(silent)}` : undefined;
}

function ofUnavailable(down: Summary[]): Finding[] {
  const [first] = down;
  if (!first) return [];
  const names = listed(down.map((service) => service.name));
  const isOne = down.length === 1;
  const what = `${isOne ? `The service ${names} has` : `The services ${names} have`} no healthy target`;
  const why = isOne && first.trouble ? sentence(first.trouble) : "Requests to them fail.";
  return [{ severity: "error", what, why, href: link("services", isOne ? { name: first.name } : { troubled: "1" }) }];
}

export function ofBackups({ schedules, unanswered }: Schedules, cluster: Cluster | undefined): Finding[] {
  const hasOwnFinding = (node: number) => cluster?.unanswered.some((one) => one.node === node);
  const silent = unanswered.find(({ node }) => !hasOwnFinding(node));
  const found = ofFailedBackups(schedules);
  return silent ? [...found, unknown(`the backups of node ${silent.node}`, silent.reason)] : found;
}

function ofFailedBackups(schedules: Schedule[]): Finding[] {
  const failing = schedules.filter((schedule) => schedule.failure);
  const reason = failing[0]?.failure?.reason;
  if (reason === undefined) return [];
  const what = `The last backup of node ${listed(failing.map(({ node }) => String(node)))} has failed`;
  return [{ severity: "warning", what, why: sentence(reason), href: link("backups") }];
}

function ofFailingMachines({ failing_machines: machines = [] }: Cluster): Finding[] {
  const [first] = machines;
  if (!first) return [];
  const only = machines.length === 1 ? first.machine : "";
  const names = listed(machines.map(({ machine }) => grantName(machine) || "others"));
  const sum = (field: "failed" | "ended") => count(machines.reduce((all, one) => all + Number(one[field]), 0));
  const what = only ? `The workflow ${names} fails` : `The workflows ${names} fail`;
  const why = `${sum("failed")} of ${sum("ended")} executions failed or timed out in the last 15 minutes.`;
  return [{ severity: "warning", what, why, href: link("workflows", only ? { machine: only } : { view: "machines" }) }];
}

function ofUnservedQueues({ unserved_queues: queues = [] }: Cluster): Finding[] {
  if (queues.length === 0) return [];
  const names = new Set(queues.map(({ activity }) => grantName(activity)));
  const what = `No worker asks for tasks of ${listed([...names])}`;
  const why = `A task has waited for ${duration(Math.max(...queues.map(({ age_ms }) => Number(age_ms))))}.`;
  // The queue of a workflow that is code is no activity.
  const code = queues.find(({ activity }) => activity.includes(":stateMachine:"));
  const href = link("workflows", code ? { machine: grantName(code.activity) } : { view: "queues" });
  return [{ severity: "warning", what, why, href }];
}

function ofWorkflows({
  parked_executions: parked,
  stuck_executions: stuck,
  branches_in_doubt: doubted,
  failing_triggers: triggers,
  refusing_receivers: receivers = [],
}: Cluster): Finding[] {
  const found: Finding[] = [];
  const machines = link("workflows", { view: "machines" });
  if (triggers) {
    const what = `${count(triggers, "trigger")} ${triggers === 1 ? "starts" : "start"} no execution`;
    found.push({ severity: "warning", what, why: "The page of the state machine says why.", href: machines });
  }
  for (const name of receivers) {
    const what = `The ${name} does not take what workflows send it`;
    found.push({ severity: "warning", what, why: "That is kept for a while, and the log says why.", href: machines });
  }
  if (parked) {
    const what = `${count(parked, "execution")} ${parked === 1 ? "is" : "are"} parked`;
    const why = "Work is half done, or half undone, until a person decides.";
    found.push({ severity: "warning", what, why, href: link("workflows", { view: "parked" }) });
  }
  if (stuck) {
    const what = `${count(stuck, "execution")} ${stuck === 1 ? "is" : "are"} stuck`;
    const why = "The list says what each one waits for.";
    found.push({ severity: "warning", what, why, href: link("workflows", { view: "stuck" }) });
  }
  if (doubted) {
    const what = doubted === 1 ? "A branch of a commit is in doubt" : `${doubted} branches of commits are in doubt`;
    const why = "Data may stay locked until a person decides.";
    found.push({ severity: "warning", what, why, href: link("workflows", { view: "commits" }) });
  }
  return found;
}

/** The first names, and how many more there are. */
export function listed(names: string[]): string {
  const more = names.length - NAMES_MAX;
  return new Intl.ListFormat("en-GB").format(more > 1 ? [...names.slice(0, NAMES_MAX), `${more} more`] : names);
}

/** A clause of a node, such as a reason, as a sentence. */
function sentence(clause: string): string {
  return `${clause.charAt(0).toUpperCase()}${clause.slice(1).replace(/\.$/, "")}.`;
}

function ofHealth(reason: string): Finding[] {
  const error = (what: string, why: string): Finding[] => [{ severity: "error", what, why }];
  switch (reason) {
    case "":
      return [];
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

function ofMajority({ system, system_answered, has_majority, undecided }: Cluster): Finding[] {
  if (undecided)
    return [{ severity: "error", what: "This node cannot tell the members of the chains", why: undecided }];
  if (has_majority) return [];
  const heard = `It hears ${system_answered.length} of the ${system.length} nodes that vote.`;
  const why = `${heard} Without a majority, no chain can replace a member.`;
  return [{ severity: "error", what: "This node reaches no majority", why }];
}

function ofAlarm(cluster: Cluster, alarm: Alarm): Finding {
  const name = chainName(cluster, alarm);
  if (alarm.alarm === "CORRUPT") {
    const why = "It differs from that of the other members. Repair the node, and disarm the alarm.";
    return { severity: "error", what: `The copy of ${name} on node ${alarm.node} is damaged`, why, alarm };
  }
  const what = `The keyspace ${name} has reached its quota`;
  const why = "Puts are refused. Delete keys and compact, or raise quota_bytes";
  // Only the default keyspace waits for a person to disarm it.
  if (alarm.keyspace !== 0) return { severity: "error", what, why: `${why}.` };
  return { severity: "error", what, why: `${why}. Then disarm the alarm.`, alarm };
}

const ABSENCES = {
  suspected: ["is suspected", "It has missed a probe, and may still answer."],
  dead: ["is dead", "It does not answer the probes of the other nodes."],
  left: ["has stopped", "It said that it leaves."],
  unknown: ["has not been heard of", "It has not started, or cannot reach this node."],
} as const;

function ofNode(cluster: Cluster, { node, standing, wanted }: Node, health: string, events: ClusterEvent[]): Finding[] {
  const warning = (what: string, why: string): Finding[] => [
    { severity: "warning", what: `Node ${node} ${what}`, why },
  ];
  if (wanted === "removed") return [];
  if (standing !== "alive") {
    const [what, why] = ABSENCES[standing];
    return warning(what, (standing !== "left" && whyUnreachable(node, events)) || why);
  }
  const fault = cluster.unfit?.find((one) => one.node === node && one.is_fault);
  if (fault) {
    const [what = "", ...advice] = fault.message.split(". ");
    return [{ severity: "warning", what, why: sentence(advice.join(". ")) }];
  }
  const silence = cluster.unanswered.find((one) => one.node === node);
  if (silence) return warning("does not tell its status", sentence(silence.reason));
  const status = cluster.statuses.find((one) => one.node === node);
  const isAsked = !cluster.undecided && wanted !== "leaving";
  if (!status && isAsked) return warning("does not tell its status", "It has not been asked yet.");
  const [problem] = status?.problems ?? [];
  const isSaidByHealth = node === cluster.asked && health !== "";
  if (problem && !isSaidByHealth)
    return warning("is alive, but does not serve from its own data", `It says: ${problem}.`);
  if (wanted === "draining" || wanted === "leaving") {
    return [
      { severity: "info", what: `Node ${node} is ${wanted}`, why: "Other nodes take its places where they can." },
    ];
  }
  return [];
}

function whyUnreachable(node: number, events: ClusterEvent[]): string | undefined {
  const last = events.findLast((event) => event.node === node && /^node\.(un)?reachable$/.test(event.kind));
  const isRecent = last?.kind === "node.unreachable" && Date.now() - Date.parse(last.time) < REASON_AGE_MAX_MS;
  return isRecent && last.reason ? sentence(last.reason) : undefined;
}

/** What is wrong with a chain: `what` gets the names of all chains for which the same holds. */
type Trouble = Omit<Finding, "what"> & { what: (names: string, many: boolean) => string };

function ofChains(cluster: Cluster): Finding[] {
  const groups = new Map<string, [Trouble, string[]]>();
  for (const chain of cluster.chains) {
    const trouble = troubleOf(cluster, chain);
    if (!trouble) continue;
    const key = trouble.what("", false) + trouble.why;
    const names = groups.get(key)?.[1] ?? [];
    names.push(chainName(cluster, chain));
    groups.set(key, [trouble, names]);
  }
  return [...groups.values()].map(([one, names]) => ({ ...one, what: one.what(listed(names), names.length > 1) }));
}

function troubleOf(cluster: Cluster, chain: Chain): Trouble | undefined {
  const waiting = (why: string): Trouble => ({ severity: "error", what: (names) => `Writes to ${names} wait`, why });
  if (chain.condition === "held") return waiting("A member has lost its data, and too few are left.");
  if (chain.condition === "waiting") {
    return waiting(`Each write needs ${count(chain.least_copies, "member")}, and fewer are there.`);
  }
  const hindered = admitted(chain).find((member) => member.trouble);
  if (hindered?.trouble && !keyspaceOf(cluster, chain)?.sleeps) {
    const what = (names: string) => `Node ${hindered.node} does not serve ${names}`;
    return { severity: "warning", what, why: sentence(hindered.trouble) };
  }
  if (chain.condition === "whole") return undefined;
  const members = `${admitted(chain).length} of ${chain.wanted} members`;
  const what = (names: string, many: boolean) =>
    many ? `The chains of ${names} have ${members}` : `The chain of ${names} has ${members}`;
  const joiner = chain.members.find((member) => member.place === "joiner");
  if (joiner) {
    // An unfit node stays the joiner, also when it has all the data.
    const hasProblem = cluster.unfit?.some(({ node }) => node === joiner.node);
    const next = hasProblem ? "follows the members, and joins when it keeps up" : "is copying the data, and then joins";
    return { severity: "warning", what, why: `Node ${joiner.node} ${next}.` };
  }
  const why = chain.condition === "short" ? "A node joins when one is free." : "One more failure stops writes.";
  return { severity: "warning", what, why };
}
