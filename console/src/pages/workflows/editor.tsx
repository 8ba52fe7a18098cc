// The editor of definitions. The node checks and lays out the text whenever the user stops typing.

import { useEffect, useState } from "preact/hooks";
import { asFailure, Failure, request } from "../../api/http";
import type * as api from "../../api/schema";
import type { User } from "../../api/user";
import { change, type Graph, grantName, load, type Machine, path, short } from "../../api/workflows";
import { fromText } from "../../bytes";
import { Action } from "../../parts/action";
import { Card, Empty, Loaded, Notice } from "../../parts/basics";
import { Difference } from "../../parts/difference";
import { REVIEW_PAUSE_MS, Source, useSettled, Validity } from "../../parts/editor";
import { indented } from "../../parts/fields";
import { usePoll } from "../../poll";
import { Picture } from "./graph";
import { here, SETTINGS_PAUSE_MS } from "./parts";
import { type Tested, TestRun } from "./test-run";

const EXAMPLE = indented('{"StartAt":"Greet","States":{"Greet":{"Type":"Pass","Result":"Hello","End":true}}}');

interface Review extends api.Validation {
  /** The text that was checked. */
  definition: string;
  graph?: Graph;
}

export function NewMachine({ user }: { user: User }) {
  const [name, setName] = useState("");
  const [type, setType] = useState("STANDARD");
  const [text, setText] = useState(EXAMPLE);
  const create = async () => {
    await change("PUT", ["workflows", name], { definition: text, type });
    const trouble = await createActivities(user, text);
    location.hash = here({ machine: name });
    return `Created ${name}.${trouble}`;
  };
  const lacks = name ? user.lacksGrant("workflow", name) : "to give the machine a name";
  return (
    <>
      <div class="subject toolbar">
        <h2>New state machine</h2>
        <input
          aria-label="Name"
          placeholder="Name"
          value={name}
          onInput={(event) => setName(event.currentTarget.value)}
        />
        <select aria-label="Type" value={type} onChange={(event) => setType(event.currentTarget.value)}>
          <option value="STANDARD">Standard</option>
          <option value="EXPRESS">Express</option>
        </select>
        <Action verb="Create" title={`Create the state machine ${name}?`} lacks={lacks} perform={create}>
          <p>The tasks of its executions run with your rights.</p>
        </Action>
      </div>
      <Editor text={text} type={type} onInput={setText} />
    </>
  );
}

/** With a `version`, the text begins as that version, so that saving goes back to it. */
export function EditedMachine({ user, name, version }: { user: User; name: string; version?: string }) {
  const show = (its: string, signal: AbortSignal) => load<Machine>(path(["workflows", its]), signal);
  const polled = usePoll<{ current: Machine; source: Machine }>(name, SETTINGS_PAUSE_MS, async (signal, last) => {
    const current = await show(name, signal);
    return { current, source: last?.source ?? (version ? await show(`${name}:${version}`, signal) : current) };
  });
  return <Loaded from={polled}>{(machines) => <Draft {...{ user, name, version, ...machines }} />}</Loaded>;
}

function Draft(props: { user: User; name: string; version?: string; current: Machine; source: Machine }) {
  const { user, name, version, current, source } = props;
  const { definition = "", type } = current;
  const [text, setText] = useState(() => indented(source.definition ?? ""));
  const [opened] = useState(definition);
  const save = async () => {
    // An update takes no condition. This leaves only a moment in which a change can be lost.
    const now = await request<Machine>("GET", path(["workflows", name]).slice(1));
    if (now.definition !== definition) {
      throw new Failure(409, "The definition has changed meanwhile. Cancel, and save again to see the difference.");
    }
    await change("PATCH", ["workflows", name], { definition: text });
    const trouble = await createActivities(user, text);
    location.hash = here({ machine: name });
    return `Saved ${name}.${trouble}`;
  };
  return (
    <>
      <div class="subject">
        <h2>
          <a href={here({ machine: name })}>{name}</a> / {version ? `version ${version}` : "definition"}{" "}
          {version && <span class="quiet">{source.description}</span>}
        </h2>
        <Action
          verb="Save"
          title={`Make this the definition of ${name}?`}
          lacks={user.lacksGrant("workflow", grantName(name))}
          perform={save}
        >
          <p>Running executions, versions and aliases keep theirs. The tasks of new executions run with your rights.</p>
          <Difference before={fromText(indented(definition))} after={fromText(text)} />
        </Action>
      </div>
      {definition !== opened && (
        <Notice tone="warning">Somebody has changed the definition meanwhile. Saving replaces that change.</Notice>
      )}
      <Editor text={text} type={type} onInput={setText} />
    </>
  );
}

function Editor({ text, type, onInput }: { text: string; type: string; onInput: (text: string) => void }) {
  const settled = useSettled(text);
  const polled = usePoll("review", REVIEW_PAUSE_MS, (signal) => review(settled, type, signal), type + settled);
  const { value: reviewed, failure } = polled;
  // The last graph stays while the text has errors.
  const [graph, setGraph] = useState<Graph>();
  useEffect(() => setGraph((last) => reviewed?.graph ?? last), [reviewed]);
  const [tested, setTested] = useState<Tested>();
  const result = tested?.definition === text ? tested : undefined;
  const shown = result?.graph ?? graph;
  const isValid = reviewed?.result === "OK";
  const verdict = reviewed?.definition === text && <Validity isValid={isValid} />;
  return (
    <div class="sides">
      <div class="stack">
        <Card title="Definition" tools={verdict}>
          <Source label="Definition" rows={22} text={text} onInput={onInput} />
          {failure && <Notice tone="error">{failure.message}</Notice>}
          {reviewed?.diagnostics.map(({ severity, message, location }, at) => (
            <Notice key={at} tone={severity === "ERROR" ? "error" : "warning"}>
              {location && <code>{location}: </code>}
              {message}
            </Notice>
          ))}
        </Card>
        <TestRun definition={text} graph={graph} result={result} onResult={setTested} />
      </div>
      <Card title="Graph" tools={shown && !isValid && <span class="quiet">of the last valid text</span>}>
        {shown ? <Picture graph={shown} /> : <Empty title="A valid definition is drawn here" />}
      </Card>
    </div>
  );
}

async function review(definition: string, type: string, signal: AbortSignal): Promise<Review> {
  if (!definition) return { definition, result: "FAIL", diagnostics: [] };
  const ask = <T,>(verb: string, json: object) => request<T>("POST", `v1/definitions/${verb}`, { json, signal });
  const validation = await ask<api.Validation>("validate", { definition, type });
  const graph = validation.result === "OK" ? await ask<Graph>("graph", { definition }) : undefined;
  return { ...validation, definition, graph };
}

/**
 * Creates the activities that a stored definition names, as the command line does, if the user may. One that exists stays as it is.
 * Returns a sentence about a failure instead of throwing, since the definition is saved by now.
 */
async function createActivities(user: User, definition: string): Promise<string> {
  // The graph lacks the activities that undo a task.
  const arns = definition.matchAll(/"Resource"\s*:\s*"(arn:[^"]*:activity:[^"]+)"/g);
  const names = new Set(Array.from(arns, ([, arn = ""]) => short(arn)));
  for (const name of names) {
    if (name.startsWith("arn:") || user.lacksGrant("activity", name)) continue;
    try {
      await change("PUT", ["activities", name]);
    } catch (error) {
      return ` The activity ${name} and those after it may be missing: ${asFailure(error).message}`;
    }
  }
  return "";
}
