// Starting executions: new ones on the page of a machine, and one like an earlier one.

import { Failure } from "../../api/http";
import type { User } from "../../api/user";
import { batch, type Execution, grantName, qualifier, short } from "../../api/workflows";
import { count } from "../../format";
import { Action } from "../../parts/action";
import { Field, filled, JsonField, NumberField } from "../../parts/fields";
import { here } from "./parts";

interface Props {
  user: User;
  machine: string;
  type?: string;
  /** The execution whose input, labels, priority and version are proposed. */
  like?: Execution;
}

export function Start({ user, machine, type, like }: Props) {
  const start = async (fields: FormData) => {
    const { name, amount = 1, input, version, labels, priority } = filled(fields);
    const common = { labels: labels && labelsIn(labels), priority: priority && +priority };
    const each = (_: unknown, at: number) => ({ name: name && +amount > 1 ? `${name}-${at + 1}` : name, ...common });
    const target = version ? `${machine}:${version}` : machine;
    const started = await batch("start", Array.from({ length: +amount }, each), { machine: target, input });
    const [only = ""] = started;
    if (started.length === 1 && type !== "EXPRESS") location.hash = here({ execution: short(only) });
    return `Started ${count(started.length, "execution")}.`;
  };
  const labels = Object.entries(like?.labels ?? {}).map(([name, value]) => `${name}=${value}`);
  const version = qualifier(like?.stateMachineAliasArn ?? like?.stateMachineVersionArn);
  return (
    <Action
      verb={like ? "Run again" : "Start"}
      title={like ? `Start a new execution of ${machine}` : `Start ${machine}`}
      lacks={user.lacksGrant("workflow", grantName(machine), "run")}
      perform={start}
    >
      <Field label="Name" name="name" placeholder="a random one" />
      <JsonField label="Input" name="input" value={like?.input} />
      <label>
        Labels, one on each line
        <textarea name="labels" rows={2} spellcheck={false} placeholder="customer=7" defaultValue={labels.join("\n")} />
      </label>
      <div class="fields">
        <Field label="Version or alias" name="version" placeholder="the current definition" defaultValue={version} />
        <NumberField label="Priority" name="priority" min={-100} max={100} placeholder="0" value={like?.priority} />
        {!like && <NumberField label="How many" name="amount" min={1} max={1000} value={1} />}
      </div>
    </Action>
  );
}

function labelsIn(text: string): Record<string, string> {
  const pair = (line: string) => {
    const at = line.indexOf("=");
    if (at < 1) throw new Failure(400, `Write a label as NAME=VALUE, not as “${line}”.`);
    return [line.slice(0, at), line.slice(at + 1)];
  };
  const lines = text.split(/\r?\n/).filter((line) => line.trim());
  return Object.fromEntries(lines.map(pair));
}
