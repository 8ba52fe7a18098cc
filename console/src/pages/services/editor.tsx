// The editor of sites and services. Whenever the user stops typing, the node tries the change without making it.

import { useState } from "preact/hooks";
import { asFailure, type Failure } from "../../api/http";
import type * as api from "../../api/schema";
import { keyOf, type Service } from "../../api/services";
import type { User } from "../../api/user";
import { fromText } from "../../bytes";
import { count } from "../../format";
import { Action } from "../../parts/action";
import { Card, Notice } from "../../parts/basics";
import { Difference } from "../../parts/difference";
import { REVIEW_PAUSE_MS, Source, useSettled, Validity } from "../../parts/editor";
import { Choice, Field } from "../../parts/fields";
import { usePoll } from "../../poll";
import { link } from "../../route";
import { type Draft, draftOf, settingsOf, store, targetChanges, textOf } from "./draft";

export type Kind = "site" | "service";

const PROTOCOLS: Record<NonNullable<api.Service["protocol"]>, string> = {
  http: "HTTP/1.1 and HTTP/2",
  http2: "Only HTTP/2",
  tcp: "TCP",
  udp: "UDP",
};
const POLICIES: Record<NonNullable<api.Service["policy"]>, string> = {
  "round-robin": "Round robin",
  random: "Random",
  "max-connections": "Max connections",
  "least-connections": "Least connections",
  "two-choices": "Two choices",
  hash: "Hash",
};

interface Review {
  /** What was checked. */
  draft: Draft;
  refusal?: Failure;
  warnings: string[];
}

export function EditedService({ user, service }: { user: User; service: Service }) {
  const [opened, setOpened] = useState(service);
  const settingsText = (of: Service) => fromText(textOf({ ...draftOf(of), targets: "" }));
  const restart = (
    <button type="button" onClick={() => setOpened(service)}>
      Discard my edit
    </button>
  );
  return (
    <>
      {service.revision !== opened.revision && (
        <Card title="Changed meanwhile" tools={restart}>
          <Notice tone="warning">
            Somebody has changed the settings, so your edit cannot be saved. Copy what you need, and begin again.
          </Notice>
          <Difference before={settingsText(opened)} after={settingsText(service)} />
        </Card>
      )}
      {service.problems?.map((problem) => (
        <Notice key={problem} tone="warning">
          {problem}
        </Notice>
      ))}
      <Editor
        key={`${opened.revision}`}
        user={user}
        kind={opened.settings.hosts ? "site" : "service"}
        opened={opened}
      />
    </>
  );
}

/** Without `opened`, it creates a service. */
export function Editor({ user, kind, opened }: { user: User; kind: Kind; opened?: Service }) {
  const [draft, setDraft] = useState(() => draftOf(opened));
  const settled = useSettled(draft);
  const lacks = lacking(user, kind, draft, opened);
  const check = lacking(user, kind, settled, opened)
    ? undefined
    : (signal: AbortSignal) => review(settled, opened, signal);
  const reviewed = usePoll("review", REVIEW_PAUSE_MS, check, settled).value;
  const settings = readable(draft);
  const { name } = draft;

  const save = async () => {
    await store(draft, opened, "write");
    location.hash = link("services", { name });
    return `${opened ? "Saved" : "Created"} ${name}.`;
  };
  const bound = (field: keyof Draft) => ({
    name: field,
    value: draft[field],
    onInput: ({ currentTarget: { value } }: { currentTarget: { value: string } }) =>
      setDraft((last) => ({ ...last, [field]: value })),
  });
  const hasCheck = Boolean(settings?.health);
  const registeredCount = opened?.targets.filter(({ lease }) => lease).length ?? 0;
  // Without an answer, nothing is known about the draft.
  const isJudged = reviewed?.draft === draft && !reviewed.refusal?.isUnknown;

  return (
    <>
      <div class="halves">
        <Card title="Common settings">
          <div class="form">
            {!opened && <Field label="Name" placeholder={kind === "site" ? "blog" : "web"} {...bound("name")} />}
            {(opened || kind === "site") && (
              <Field label="Hosts" placeholder="example.com, *.example.com" {...bound("hosts")} />
            )}
            <Field
              label="Listen on"
              placeholder={kind === "site" ? "the proxies’ ports" : ":8080"}
              {...bound("listen")}
            />
            {kind === "site" && (
              <small>
                Without an address, the site has HTTPS and the redirect from HTTP. With one, it has TLS only if the
                other settings have <code>tls</code>.
              </small>
            )}
            <label>
              Targets, one on each line
              <textarea
                rows={3}
                spellcheck={false}
                autocapitalize="off"
                placeholder="10.0.0.5:80"
                {...bound("targets")}
              />
            </label>
            {registeredCount > 0 && (
              <small>Not listed, and not changed: {count(registeredCount, "target")} with a lease.</small>
            )}
            <div class="fields">
              <Choice label="Protocol" options={Object.entries(PROTOCOLS)} {...bound("protocol")} />
              <Choice label="Policy" options={Object.entries(POLICIES)} {...bound("policy")} />
            </div>
            <Field label="Health path" placeholder={hasCheck ? "/" : "no check"} {...bound("healthPath")} />
            {hasCheck && !draft.healthPath.trim() && (
              <small>
                Targets are checked as long as the other settings have <code>health</code>.
              </small>
            )}
          </div>
        </Card>
        <Card title="Other settings" tools={<span class="quiet">such as routes, rules and tls</span>}>
          <Source
            label="Other settings"
            rows={28}
            text={draft.others}
            onInput={(others) => setDraft((last) => ({ ...last, others }))}
          />
        </Card>
      </div>
      {lacks && <Notice tone="plain">You need {lacks}.</Notice>}
      <Findings review={reviewed} />
      <footer class="toolbar">
        {isJudged && <Validity isValid={!reviewed.refusal} />}
        <a href={link("services", { name: opened?.name })}>Cancel</a>
        <Action
          verb={opened ? "Save" : "Create"}
          title={opened ? `Change ${name}?` : `Create the ${kind} ${name}?`}
          lacks={lacks ?? (settings ? undefined : "to correct the other settings")}
          perform={save}
        >
          <p>All proxies follow at once.</p>
          {settings && (
            <Difference before={opened && fromText(textOf(draftOf(opened)))} after={fromText(textOf(draft))} />
          )}
        </Action>
      </footer>
    </>
  );
}

function Findings({ review }: { review?: Review }) {
  return (
    <>
      {review?.refusal && <Notice tone="error">{review.refusal.message}</Notice>}
      {review?.warnings.map((warning) => (
        <Notice key={warning} tone="warning">
          {warning}
        </Notice>
      ))}
    </>
  );
}

async function review(draft: Draft, opened: Service | undefined, signal: AbortSignal): Promise<Review> {
  try {
    return { draft, warnings: await store(draft, opened, "dry run", signal) };
  } catch (error) {
    return { draft, refusal: asFailure(error), warnings: [] };
  }
}

/** What the user needs before the node is asked. */
function lacking(user: User, kind: Kind, draft: Draft, opened?: Service): string | undefined {
  const { name, hosts } = draft;
  if (!name) return `to give the ${kind} a name`;
  if (!opened && kind === "site" && !hosts.trim()) return "to give the site a host";
  if (!user.mayReadPrefix(keyOf(name))) return `the permission to read the prefix ${keyOf(name)}`;
  const { added, removed } = targetChanges(draft, opened);
  const keys = ["settings", ...[...added, ...removed].map((address) => `targets/${address}`)];
  return keys.map((key) => user.lacksWrite(keyOf(name, key))).find(Boolean);
}

/** The settings, unless their text is wrong. The review says why. */
function readable(draft: Draft) {
  try {
    return settingsOf(draft);
  } catch {
    return undefined;
  }
}
