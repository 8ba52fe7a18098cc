// What the views of workflows share: statuses, times, data, and the actions on executions.

import { parse, stringify } from "lossless-json";
import type { ComponentChildren } from "preact";
import type { User } from "../../api/user";
import { batch, change, grantName, type Outcome, type Summary, short } from "../../api/workflows";
import { clock, count, duration } from "../../format";
import { Action } from "../../parts/action";
import { Badge, type Tone } from "../../parts/basics";
import { Field, filled } from "../../parts/fields";
import { link } from "../../route";

/** How often a page loads what only a person changes. */
export const SETTINGS_PAUSE_MS = 5000;

/** What a card on the page of a machine is given. `lacks` is the right to change that machine, if the user does not have it. */
export interface OfMachine {
  machine: string;
  lacks?: string;
}

const TONES: Record<string, Tone> = {
  active: "info",
  running: "info",
  succeeded: "good",
  compensating: "warning",
  compensated: "warning",
  failed: "error",
  timed_out: "error",
  parked: "error",
};

export const tone = (status: string): Tone => TONES[status] ?? "plain";
export const here = (parameters: Record<string, string | undefined>) => link("workflows", parameters);
export const time = (seconds: number) => clock(new Date(seconds * 1000));
export const took = ({ startDate, stopDate }: { startDate: number; stopDate?: number }) =>
  duration((stopDate ? stopDate * 1000 : Date.now()) - startDate * 1000);

export function statusOf({ status, compensation }: Summary): string {
  const names: Record<string, string> = { PARKED: "parked", RUNNING: "compensating" };
  const undoing = names[compensation?.status ?? ""];
  return undoing ?? status.toLowerCase();
}

/** A parked compensation knows how its execution will end. A list does not say that, so this holds only for a description. */
export const isParkedByCode = (one: Summary) =>
  "build" in one && one.compensation?.status === "PARKED" && !one.compensation.endsAs;

export function Status({ of }: { of: string }) {
  return <Badge tone={tone(of)}>{of.replace("_", " ")}</Badge>;
}

export function ExecutionLink({ arn }: { arn: string }) {
  return <a href={here({ execution: short(arn) })}>{short(arn)}</a>;
}

/** JSON is indented, and its numbers keep their digits. */
export function Text({ title, text }: { title: string; text?: string }) {
  if (!text) return null;
  let shown = text;
  try {
    shown = stringify(parse(text), null, 2) ?? text;
  } catch {
    // A cause need not be JSON.
  }
  return (
    <div class="datum">
      <h3>{title}</h3>
      {/* biome-ignore lint/a11y/noNoninteractiveTabindex: the keyboard scrolls a long text */}
      <pre tabIndex={0}>{shown}</pre>
    </div>
  );
}

export function Texts({ input, output, error, cause, children }: Outcome & { children?: ComponentChildren }) {
  return (
    <>
      <Text title="Error" text={error} />
      <Text title="Cause" text={cause} />
      <Text title="Input" text={input} />
      {children}
      <Text title="Output" text={output} />
    </>
  );
}

/** Each label leads to the executions of this machine that have it. */
export function Labels({ of: { labels = {}, stateMachineArn, mapRunArn } }: { of: Summary }) {
  const within = mapRunArn ? { map_run: mapRunArn } : { machine: short(stateMachineArn) };
  const all = Object.entries(labels).map(([name, value]) => `${name}=${value}`);
  if (all.length === 0) return null;
  return (
    <span class="labels">
      {all.map((label) => (
        <a key={label} class="badge plain" href={here({ ...within, label })}>
          {label}
        </a>
      ))}
    </span>
  );
}

export function Entries({ rows }: { rows: ComponentChildren[] }) {
  return rows.length > 0 ? <ul class="rows items">{rows}</ul> : <p class="loading">None.</p>;
}

interface DeletionProps {
  what: string;
  /** Its path, which ends with its name. */
  parts: string[];
  lacks?: string;
  /** The page to show afterwards. */
  leadsTo?: string;
  children: ComponentChildren;
}

export function Deletion({ what, parts, lacks, leadsTo, children }: DeletionProps) {
  const name = parts.at(-1);
  const remove = async () => {
    await change("DELETE", parts);
    if (leadsTo) location.hash = leadsTo;
    return `Deleted ${name}.`;
  };
  return (
    <Action verb="Delete" title={`Delete the ${what} ${name}?`} tone="danger" lacks={lacks} perform={remove}>
      <p>{children}</p>
    </Action>
  );
}

/** The actions that fit any of these executions. `redrivable` are those that a redrive would take. */
export function Actions(props: { user: User; all: Summary[]; redrivable: Summary[]; onDone?: () => void }) {
  const { user, all, redrivable, onDone } = props;
  const named = (some: Summary[]) => (some[1] ? count(some.length, "execution") : short(some[0]?.executionArn ?? ""));
  const lacks = (some: Summary[]) =>
    some.map((one) => user.lacksGrant("workflow", grantName(one.executionArn), "run")).find(Boolean);
  const act = (verb: string, some: Summary[], done: string, more?: object) => async (fields: FormData) => {
    const arns = some.map((one) => one.executionArn);
    await batch(verb, arns, { ...filled(fields), ...more });
    onDone?.();
    return `${done} ${named(some)}.`;
  };
  const having = (status: string) => all.filter((one) => statusOf(one) === status);
  const running = [...having("running"), ...all.filter(isParkedByCode)];
  const isCode = redrivable.every((one) => "build" in one || one.labels?.["quorate/build"]);
  // Skipping needs a look at the one operation, and parking is rare.
  const [only] = all.length === 1 ? all : [];
  const park = async (fields: FormData) => {
    await change("POST", ["executions", only?.executionArn ?? "", "park"], filled(fields));
    return `Parked ${named(all)}.`;
  };
  return (
    <>
      {redrivable.length > 0 && (
        <Action
          verb="Redrive"
          title={`Redrive ${named(redrivable)}?`}
          lacks={lacks(redrivable)}
          perform={act("redrive", redrivable, "Redrove")}
        >
          <p>
            An execution goes on at the step that failed, and a parked compensation tries again. Remove the cause first.
          </p>
          {isCode ? (
            <Field label="With the build" name="build" placeholder="the same as before" />
          ) : (
            <>
              <Field label="Under the version" name="version" placeholder="the same as before" />
              <small>
                A number, an alias, or <code>$LATEST</code> for the current definition. The states that have run must
                fit it.
              </small>
            </>
          )}
        </Action>
      )}
      {running.length > 0 && (
        <Action
          verb="Stop"
          title={`Stop ${named(running)}?`}
          tone="danger"
          lacks={lacks(running)}
          perform={act("stop", running, "Stopped")}
        >
          <p>Children are stopped too, and completed steps are undone if they say how.</p>
          <Field label="Cause" name="cause" />
        </Action>
      )}
      {only && statusOf(only) === "compensating" && (
        <Action verb="Park" title={`Park ${named(all)}?`} lacks={lacks(all)} perform={park}>
          <p>Its compensation waits until you redrive it. An undo that is under way may still take effect.</p>
          <Field label="Reason" name="reason" />
        </Action>
      )}
      {only && statusOf(only) === "parked" && !isParkedByCode(only) && (
        <Action
          verb="Skip"
          title={`Skip the parked step of ${named(all)}?`}
          tone="danger"
          lacks={lacks(all)}
          perform={act("stop", all, "Skipped the parked step of", { error: "Quorate.Skip" })}
        >
          <p>{only.compensation?.reason}</p>
          <p>
            The step then counts as undone, and the compensation goes on. <b>Undo it yourself first.</b>
          </p>
        </Action>
      )}
    </>
  );
}
