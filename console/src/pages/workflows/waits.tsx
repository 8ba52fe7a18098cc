// What an execution waits for, and the answers that a person can give: a task's result, its failure, or a signal.

import { useState } from "preact/hooks";
import type { User } from "../../api/user";
import { change, type Execution, grantName, type Wait } from "../../api/workflows";
import { Action } from "../../parts/action";
import { Card } from "../../parts/basics";
import { Field, filled, JsonField } from "../../parts/fields";

export function Waits({ user, execution }: { user: User; execution: Execution }) {
  const { waits = [], executionArn } = execution;
  if (waits.length === 0) return null;
  const lacks = user.lacksGrant("workflow", grantName(executionArn), "run");
  // A signal goes to the task that has waited longest, so several tasks of one state need only one row.
  const rows = new Map(waits.map((wait) => [wait.taskToken ?? JSON.stringify(wait), wait]));
  return (
    <Card title="Waiting tasks">
      <ul class="rows items">
        {[...rows].map(([key, wait]) => (
          <li key={key}>
            <span>
              <b>{wait.state}</b> waits for {wait.signal ? "the signal " : "the answer to its token "}
              <code>{wait.signal ?? `…${wait.taskToken?.slice(-8)}`}</code>
            </span>
            {wait.signal ? (
              <Signal user={user} execution={execution} verb="Send" name={wait.signal} />
            ) : (
              <Answers wait={wait} lacks={lacks} />
            )}
          </li>
        ))}
      </ul>
    </Card>
  );
}

function Answers({ wait: { state, taskToken }, lacks }: { wait: Wait; lacks?: string }) {
  const answer = (verb: string, defaults: object) => async (fields: FormData) => {
    await change("POST", ["task-tokens", verb], { taskToken, ...defaults, ...filled(fields) });
    return `Answered ${state}.`;
  };
  return (
    <>
      <Action verb="Succeed" title={`Let ${state} succeed`} lacks={lacks} perform={answer("succeed", { output: "{}" })}>
        <JsonField label="Output" name="output" />
      </Action>
      <Action verb="Fail" title={`Let ${state} fail`} tone="danger" lacks={lacks} perform={answer("fail", {})}>
        <p>
          The state's <code>Retry</code> and <code>Catch</code> apply to this error.
        </p>
        <Field label="Error" name="error" required placeholder="Rejected" />
        <Field label="Cause" name="cause" />
      </Action>
    </>
  );
}

export function Signal(props: { user: User; execution: Execution; verb: string; name?: string }) {
  const { user, execution, verb, name } = props;
  const send = async (fields: FormData) => {
    const signal = filled(fields);
    const parts = ["executions", execution.executionArn, "signals"];
    const { repeated } = await change<{ repeated: boolean }>("POST", parts, signal);
    return repeated ? "That signal had arrived before, and was not sent again." : `Sent the signal ${signal.name}.`;
  };
  return (
    <Action
      verb={verb}
      title={`Send a signal to ${execution.name}`}
      lacks={user.lacksGrant("workflow", grantName(execution.executionArn), "run")}
      perform={send}
    >
      <p>The execution keeps it until a task waits for it.</p>
      <Field label="Name" name="name" required defaultValue={name} />
      <JsonField label="Payload" name="payload" />
      <SignalId />
    </Action>
  );
}

/** One id for as long as the dialog is open, so that a second try after a lost answer sends no second signal. */
function SignalId() {
  const [id] = useState(() => `console-${crypto.getRandomValues(new Uint32Array(3)).join("-")}`);
  return <input type="hidden" name="id" value={id} />;
}
