// The versions of a state machine, and the aliases that lead to them.

import type * as api from "../../api/schema";
import { change, load, path, qualifier } from "../../api/workflows";
import { Action } from "../../parts/action";
import { Card, Loaded } from "../../parts/basics";
import { Field, filled, NumberField } from "../../parts/fields";
import { Pager, usePages } from "../../parts/pager";
import { usePoll } from "../../poll";
import { Deletion, Entries, here, type OfMachine, SETTINGS_PAUSE_MS, time } from "./parts";

/** Each alias takes a request of its own. */
const ROWS = "5";

/** `revisionId` is that of the definition on the page, so that no other one is published. */
export function Versions({ machine, lacks, revisionId }: OfMachine & { revisionId?: string }) {
  const parts = ["workflows", machine, "versions"];
  const pages = usePages(path(parts, { limit: ROWS }));
  const polled = usePoll(pages.path, SETTINGS_PAUSE_MS, (signal) => load<api.VersionPage>(pages.path, signal));
  const publish = async (fields: FormData) => {
    const published = await change<api.PublishedVersion>("POST", parts, { revisionId, ...filled(fields) });
    return `The definition is version ${qualifier(published.stateMachineVersionArn)}.`;
  };
  const row = ({ stateMachineVersionArn: arn, creationDate = 0 }: api.PublishedVersion) => (
    <li key={arn}>
      <span>
        <a href={here({ view: "editor", machine, version: qualifier(arn) })}>Version {qualifier(arn)}</a>
      </span>
      <span class="quiet">{time(creationDate)}</span>
    </li>
  );
  const tools = (
    <Action verb="Publish" title={`Publish a version of ${machine}?`} lacks={lacks} perform={publish}>
      <p>A version keeps the current definition, and never changes.</p>
      <Field label="Description" name="description" />
    </Action>
  );
  return (
    <Card title="Versions" tools={tools}>
      <Loaded from={polled}>
        {({ stateMachineVersions = [], next }) => (
          <>
            <Entries rows={stateMachineVersions.map(row)} />
            <Pager pages={pages} next={next} />
          </>
        )}
      </Loaded>
    </Card>
  );
}

export function Aliases({ machine, lacks }: OfMachine) {
  const parts = ["workflows", machine, "aliases"];
  const pages = usePages(path(parts, { limit: ROWS }));
  const polled = usePoll(pages.path, SETTINGS_PAUSE_MS, async (signal) => {
    const { stateMachineAliases = [], next } = await load<api.AliasPage>(pages.path, signal);
    const names = stateMachineAliases.map((alias) => qualifier(alias.stateMachineAliasArn) ?? "");
    return { aliases: await Promise.all(names.map((name) => load<api.Alias>(path([...parts, name]), signal))), next };
  });
  const point = (method: string, known?: string) => async (fields: FormData) => {
    const { name = known ?? "", version, second, share = 0 } = filled(fields);
    const route = (to: string | undefined, weight: number) => ({ stateMachineVersionArn: Number(to), weight });
    const routes = second ? [route(version, 100 - +share), route(second, +share)] : [route(version, 100)];
    await change(method, [...parts, name], { routingConfiguration: routes });
    return `${name} leads to ${described(routes)}.`;
  };
  const row = ({ name = "", routingConfiguration: routes = [] }: api.Alias) => (
    <li key={name}>
      <span>
        <b>{name}</b> leads to {described(routes)}
      </span>
      <Action verb="Point" title={`Point ${name} at other versions`} lacks={lacks} perform={point("PATCH", name)}>
        <p>Executions that run keep their version.</p>
        <Routes routes={routes} />
      </Action>
      <Deletion what="alias" parts={[...parts, name]} lacks={lacks}>
        Whatever starts {machine} by this alias then fails.
      </Deletion>
    </li>
  );
  const tools = (
    <Action verb="Add alias" title={`Add an alias of ${machine}`} lacks={lacks} perform={point("PUT")}>
      <Field label="Name" name="name" required placeholder="live" />
      <Routes routes={[]} />
    </Action>
  );
  return (
    <Card title="Aliases" tools={tools}>
      <Loaded from={polled}>
        {({ aliases, next }) => (
          <>
            <Entries rows={aliases.map(row)} />
            <Pager pages={pages} next={next} />
          </>
        )}
      </Loaded>
    </Card>
  );
}

function Routes({ routes: [first, second] }: { routes: api.AliasRoute[] }) {
  return (
    <div class="fields">
      <NumberField label="Version" name="version" min={1} required value={first && versionOf(first)} />
      <NumberField
        label="Second version"
        name="second"
        min={1}
        placeholder="none"
        value={second && versionOf(second)}
      />
      <NumberField label="Its share, in %" name="share" min={0} max={100} required value={second?.weight ?? 10} />
    </div>
  );
}

const versionOf = (route: api.AliasRoute) => Number(qualifier(`${route.stateMachineVersionArn}`));

function described(routes: api.AliasRoute[]): string {
  const share = ({ weight }: api.AliasRoute) => (routes.length > 1 ? ` (${weight} %)` : "");
  return routes.map((route) => `version ${versionOf(route)}${share(route)}`).join(" and ");
}
