// The triggers of a state machine, and why one starts nothing.

import { change, load, path, type Trigger } from "../../api/workflows";
import { Action } from "../../parts/action";
import { Badge, Card, Loaded, Notice } from "../../parts/basics";
import { Choice, Field, filled } from "../../parts/fields";
import { usePoll } from "../../poll";
import { Deletion, Entries, type OfMachine, SETTINGS_PAUSE_MS } from "./parts";

const SOURCES = { prefix: "change of a key below a prefix", queueUrl: "message of a queue of SQS" };

export function Triggers({ machine, lacks }: OfMachine) {
  const parts = ["workflows", machine, "triggers"];
  const polled = usePoll(machine, SETTINGS_PAUSE_MS, (signal) => load<{ triggers: Trigger[] }>(path(parts), signal));
  const add = async (fields: FormData) => {
    const { name = "", kind = "", source } = filled(fields);
    await change("PUT", [...parts, name], { [kind]: source });
    return `Added ${name}.`;
  };
  const row = ({ name, stateMachineArn: target, prefix, queueUrl, paused, problem, gap }: Trigger) => {
    const verb = paused ? "Resume" : "Pause";
    // The target may be a version or an alias, and must stay that.
    const toggle = async () => {
      await change("PUT", ["workflows", target, "triggers", name], { prefix, queueUrl, paused: !paused });
      return `${verb}d ${name}.`;
    };
    return (
      <li key={name}>
        <span>
          <b>{name}</b> <code>{prefix ?? queueUrl}</code> {paused && <Badge tone="warning">paused</Badge>}
          <small>for each {prefix ? "change of a key" : "message"}</small>
        </span>
        <Action verb={verb} title={`${verb} the trigger ${name}?`} lacks={lacks} perform={toggle}>
          <p>A trigger that is resumed goes on where it was. From now on, it reads with your rights.</p>
        </Action>
        <Deletion what="trigger" parts={[...parts, name]} lacks={lacks}>
          The executions that it has started go on.
        </Deletion>
        {problem && <Notice tone="error">{problem}</Notice>}
        {gap && <Notice tone="warning">{gap}</Notice>}
      </li>
    );
  };
  const tools = (
    <Action verb="Add trigger" title={`Let a trigger start ${machine}`} lacks={lacks} perform={add}>
      <Field label="Name" name="name" required />
      <Choice label="Start an execution for each" name="kind" options={Object.entries(SOURCES)} />
      <Field label="The prefix, or the queue's URL" name="source" required placeholder="uploads/" />
    </Action>
  );
  return (
    <Card title="Triggers" tools={tools}>
      <Loaded from={polled}>{({ triggers }) => <Entries rows={triggers.map(row)} />}</Loaded>
    </Card>
  );
}
