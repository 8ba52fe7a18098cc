// The limit of a state machine or an activity, and how long the executions of a machine are kept.

import { change, load, type Policy, path } from "../../api/workflows";
import { count, duration } from "../../format";
import { Action } from "../../parts/action";
import { Card, Facts, Loaded } from "../../parts/basics";
import { Field, filled, NumberField } from "../../parts/fields";
import { usePoll } from "../../poll";

const OUTCOMES = [
  ["succeededSeconds", "Succeeded"],
  ["failedSeconds", "Failed"],
  ["timedOutSeconds", "Timed out"],
  ["abortedSeconds", "Aborted"],
] as const;
const UNIT_SECONDS: Record<string, number> = { d: 86_400, h: 3600, m: 60, s: 1 };

interface Owner {
  /** The path of the machine or the activity. */
  parts: ["workflows" | "activities", string];
  lacks?: string;
}

export function Policies(owner: Owner) {
  const from = path([...owner.parts, "policy"]);
  const polled = usePoll(from, 2000, (signal) => load<Policy>(from, signal));
  return (
    <Loaded from={polled}>
      {(policy) => (
        <>
          <Limit {...owner} policy={policy} />
          {owner.parts[0] === "workflows" && <Retention {...owner} policy={policy} />}
        </>
      )}
    </Loaded>
  );
}

function Limit({ parts, lacks, policy: { limit, running, waiting } }: Owner & { policy: Policy }) {
  const [kind, name] = parts;
  const { concurrency, rate, periodSeconds, key, keyConcurrency, keyRate } = limit ?? {};
  const save = async (fields: FormData) => {
    const { key, ...amounts } = filled(fields);
    const numbers = Object.entries(amounts).map(([member, amount]) => [member, Number(amount)]);
    await change("PUT", [...parts, "limit"], { key, ...Object.fromEntries(numbers) });
    return `Set the limit of ${name}.`;
  };
  const perPeriod = (amount?: number) => amount && `${count(amount)} in ${duration(1000 * (periodSeconds ?? 1))}`;
  const title = `Limit the ${kind === "workflows" ? "executions" : "tasks"} of ${name}`;
  const tools = (
    <Action verb="Set limit" title={title} lacks={lacks} perform={save}>
      <p>What is over the limit waits for its turn. An empty field limits nothing, and 0 at once holds all back.</p>
      <div class="fields">
        <NumberField label="At once" name="concurrency" min={0} value={concurrency} />
        <NumberField label="Starts in a period" name="rate" min={0} value={rate} />
        <NumberField label="Period, in seconds" name="periodSeconds" min={1} placeholder="1" value={periodSeconds} />
      </div>
      <Field label="Key: a path into the input" name="key" placeholder="$.customer" defaultValue={key} />
      <div class="fields">
        <NumberField label="At once, for each key" name="keyConcurrency" min={0} value={keyConcurrency} />
        <NumberField label="Starts, for each key" name="keyRate" min={0} value={keyRate} />
      </div>
    </Action>
  );
  return (
    <Card title={kind === "workflows" ? "Limit" : `Limit of ${name}`} tools={tools}>
      {limit ? (
        <Facts
          of={{
            Running: count(running),
            Waiting: count(waiting),
            "At once": concurrency,
            Starts: perPeriod(rate),
            Key: key && <code>{key}</code>,
            "At once, per key": keyConcurrency,
            "Starts, per key": perPeriod(keyRate),
          }}
        />
      ) : (
        <p class="loading">None.</p>
      )}
    </Card>
  );
}

function Retention({ parts, lacks, policy: { retention = {} } }: Owner & { policy: Policy }) {
  const save = async (fields: FormData) => {
    const times = Object.entries(filled(fields)).map(([member, text = ""]) => [member, secondsIn(text)]);
    await change("PUT", [...parts, "retention"], Object.fromEntries(times));
    return `Set the retention of ${parts[1]}.`;
  };
  const tools = (
    <Action
      verb="Set retention"
      title={`How long are the executions of ${parts[1]} kept?`}
      lacks={lacks}
      perform={save}
    >
      <p>
        Write a time such as <code>90m</code>, <code>12h</code> or <code>30d</code>. An empty field leaves it to the
        cluster. <b>Executions that ended longer ago are deleted.</b>
      </p>
      <div class="fields">
        {OUTCOMES.map(([member, label]) => (
          <Field key={member} label={label} name={member} pattern="\d+[dhms]" defaultValue={exact(retention[member])} />
        ))}
      </div>
    </Action>
  );
  const kept = OUTCOMES.map(([member, label]) => [
    label,
    exact(retention[member]) ?? <span class="quiet">default</span>,
  ]);
  return (
    <Card title="Retention" tools={tools}>
      <Facts of={Object.fromEntries(kept)} />
    </Card>
  );
}

function secondsIn(text: string): number {
  return Number.parseInt(text, 10) * (UNIT_SECONDS[text.slice(-1)] ?? 1);
}

/** In the largest unit that needs no rounding. */
function exact(seconds?: number): string | undefined {
  if (seconds === undefined) return undefined;
  const [unit, length] = Object.entries(UNIT_SECONDS).find(([, length]) => seconds % length === 0) ?? ["s", 1];
  return `${seconds / length}${unit}`;
}
