// The rollout of a service: the one that runs, or else the last. It is an execution of the machine `rollout-SERVICE`, whose input is the
// plan, and whose history has the steps.

import { Failure } from "../../api/http";
import type { User } from "../../api/user";
import { change, type Execution, load, type Machine, path, type Summary } from "../../api/workflows";
import { count, duration } from "../../format";
import { Action } from "../../parts/action";
import { Badge, Card, Notice, Table, type Tone } from "../../parts/basics";
import { usePoll } from "../../poll";
import { ExecutionLink, time } from "../workflows/parts";
import { VERDICTS } from "./experiment";
import type { View } from "./service";

const PAGES_MAX = 10;
const STATES: Record<string, Tone> = {
  starting: "info",
  running: "info",
  "going back": "warning",
  parked: "error",
  done: "good",
  "went back": "error",
  stopped: "warning",
};

interface Side {
  Requests: number;
  Errors: number;
  P50Ms: number | null;
}

/** With the newest result of `quorate:readVerdict`. */
interface Step {
  Share: number;
  Verdict?: string;
  Reason?: string;
  Seconds?: number;
  Group?: Side;
  Baseline?: Side;
}

interface Found {
  execution?: Execution & { compensation?: { cause?: string } };
  steps: Step[];
}

const pauseOf = (found?: Found) => (found?.execution?.status === "RUNNING" ? 700 : 2000);

export function Rollout({ user, service }: View) {
  const machine = `rollout-${service.name}`;
  const isWanted = service.settings.groups && !user.lacksGrant("workflow", machine, "see");
  const { execution, steps = [] } =
    usePoll<Found>(machine, pauseOf, isWanted ? (signal, last) => find(user, machine, signal, last) : undefined)
      .value ?? {};
  if (!execution) return null;
  const { Group: group, Steps: planned } = parsed(execution.input);
  const shares = [...(Array.isArray(planned) ? planned : []), 100].map(Number);
  const state = stateOf(execution, steps);
  const { cause, compensation } = execution;
  const why = [cause ?? compensation?.cause, compensation?.reason ?? compensation?.failing?.error].filter(Boolean);
  const abort = async () => {
    const json = { error: "Rollout.Aborted", cause: "it was aborted in the console" };
    await change("POST", ["executions", execution.executionArn, "stop"], json);
    return `The rollout of ${service.name} goes back.`;
  };
  const tools = (
    <>
      <Badge tone={STATES[state]}>{state}</Badge>
      {["starting", "running"].includes(state) && (
        <Action
          verb="Abort"
          title={`Abort the rollout of ${service.name}?`}
          tone="danger"
          lacks={user.lacksGrant("workflow", machine, "run")}
          perform={abort}
        >
          <p>The group {String(group)} gets the weight 0, and the others the weights that they had.</p>
        </Action>
      )}
    </>
  );
  return (
    <Card title="Rollout" tools={tools}>
      {why.length > 0 && <Notice tone={STATES[state] ?? "plain"}>{why.join(". The way back fails: ")}</Notice>}
      <Table label="steps" stacks columns={["Share", "Verdict", "#Time", "#Requests", "#Errors", "#p50"]}>
        {shares.map((share, at) => (
          <Row key={share} share={share} step={steps[at]} isPresent={state === "running" && at === steps.length - 1} />
        ))}
      </Table>
      <p class="more">
        <span>
          To the group <b>{String(group)}</b>, since {time(execution.startDate)}, as the execution{" "}
          <ExecutionLink arn={execution.executionArn} />.
        </span>
      </p>
    </Card>
  );
}

function Row({ share, step, isPresent }: { share: number; step?: Step; isPresent: boolean }) {
  const errors = (side?: Side) => (side?.Requests ? `${((100 * side.Errors) / side.Requests).toFixed(2)} %` : "–");
  const p50 = (side?: Side) => (typeof side?.P50Ms === "number" ? `${side.P50Ms.toFixed(1)} ms` : "–");
  const both = (figure: typeof errors) => (
    <td class="number">
      {figure(step?.Group)}
      {Boolean(step?.Baseline?.Requests) && <small class="why">against {figure(step?.Baseline)}</small>}
    </td>
  );
  const verdict = step?.Verdict && String(step.Verdict);
  const without = !step ? "not reached" : share === 100 ? "reached" : isPresent ? "measuring…" : "–";
  return (
    <tr aria-current={isPresent ? "step" : undefined}>
      <th scope="row">
        <span class={step ? "share reached" : "share"} style={{ "--share": `${share}%` }} /> {share} %
      </th>
      <td class="wraps wide">
        {verdict ? (
          <Badge tone={VERDICTS[verdict]}>{verdict.replaceAll("-", " ")}</Badge>
        ) : (
          <span class="quiet">{without}</span>
        )}
        {step?.Reason && <small class="why">{String(step.Reason)}</small>}
      </td>
      <td class="number">{step?.Seconds ? duration(1000 * step.Seconds) : "–"}</td>
      <td class="number">{step?.Group ? count(Number(step.Group.Requests)) : "–"}</td>
      {both(errors)}
      {both(p50)}
    </tr>
  );
}

function stateOf({ status, compensation }: Execution, steps: Step[]): string {
  if (status === "SUCCEEDED") return "done";
  const names: Record<string, string> = { PARKED: "parked", RUNNING: "going back", COMPLETED: "went back" };
  const undoing = names[compensation?.status ?? ""];
  return undoing ?? (status !== "RUNNING" ? "stopped" : steps.length > 0 ? "running" : "starting");
}

async function find(user: User, machine: string, signal: AbortSignal, last?: Found): Promise<Found> {
  if (!last?.execution && !(await mayExist(user, machine, signal))) return { steps: [] };
  let executions: Summary[];
  try {
    ({ executions } = await load<{ executions: Summary[] }>(path(["executions"], { machine, limit: "10" }), signal));
  } catch (error) {
    if (error instanceof Failure && error.status === 404) return { steps: [] };
    throw error;
  }
  // Later ones wait for the oldest that runs.
  const one = executions.filter(({ status }) => status === "RUNNING").pop() ?? executions[0];
  if (!one) return { steps: [] };
  if (one.stopDate && one.stopDate === last?.execution?.stopDate) return last;
  const execution = await load<Execution>(path(["executions", one.executionArn]), signal);
  return { execution, steps: await progress(one.executionArn, signal) };
}

/** Most services have no such machine, and a browser logs each refusal as an error. */
async function mayExist(user: User, machine: string, signal: AbortSignal): Promise<boolean> {
  if (!user.mayList("workflow")) return true;
  const listed = await load<{ stateMachines: Machine[]; next?: string }>(path(["workflows"]), signal);
  return Boolean(listed.next) || listed.stateMachines.some((one) => one.stateMachineArn.endsWith(`:${machine}`));
}

/** The newest `Progress` that a state has got as its input. */
async function progress(arn: string, signal: AbortSignal): Promise<Step[]> {
  type Page = { events: { stateEnteredEventDetails?: { input?: string } }[]; next?: string };
  let next: string | undefined = path(["executions", arn, "history"], { reverse: "true", limit: "20" });
  for (let pages = 0; next && pages < PAGES_MAX; pages++) {
    const page: Page = await load(next, signal);
    for (const event of page.events) {
      const steps = parsed(event.stateEnteredEventDetails?.input).Progress;
      if (Array.isArray(steps)) return steps;
    }
    next = page.next?.replace("limit=20&", "limit=1000&");
  }
  return [];
}

function parsed(text = "{}"): Record<string, unknown> {
  return JSON.parse(text) ?? {};
}
