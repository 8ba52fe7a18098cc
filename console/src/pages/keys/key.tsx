// One key. An edit begins at a revision, and is saved only if the key still has that revision.

import { useLayoutEffect, useMemo, useRef, useState } from "preact/hooks";
import { type Entry, loadEntry, put, remove } from "../../api/keys";
import type { User } from "../../api/user";
import { type Bytes, escaped, shown } from "../../bytes";
import { size } from "../../format";
import { Action, Guarded } from "../../parts/action";
import { Card, Empty, Facts, Loaded, Notice } from "../../parts/basics";
import { Difference } from "../../parts/difference";
import { usePoll } from "../../poll";
import { link } from "../../route";
import { KeyHistory } from "./history";

const ESCAPED = "The value is not plain text, so \\xNN stands for a byte. Backslashes before it are doubled.";
const UNCOMPARED = "This keyspace cannot compare revisions, so a change that somebody made meanwhile is lost.";

/** Unsaved edits, by user and key. They outlast the editor, which the login replaces when a token expires. */
const drafts = new Map<string, { first: Entry; base: Entry | null; draft: string }>();

interface Props {
  name: Bytes;
  /** Whether the key's keyspace has compare-and-set and a history. */
  compares: boolean;
}

export function KeyView({ user, name, compares }: Props & { user: User }) {
  const mayRead = user.mayReadKey(name);
  const polled = usePoll(name, 2000, mayRead ? (signal) => loadEntry(name, signal) : undefined);
  const draftId = JSON.stringify([user.name, name]);
  const [edited, setEdited] = useState(drafts.get(draftId)?.first);
  const closeEditor = () => {
    drafts.delete(draftId);
    setEdited(undefined);
  };
  const entry = polled.value;
  const title = escaped(name);
  const lacks = user.lacksWrite(name);

  const tools = entry && !edited && (
    <>
      <Guarded lacks={lacks} onClick={() => setEdited(entry)}>
        Edit
      </Guarded>
      <Action
        verb="Delete"
        title={`Delete ${title}?`}
        tone="danger"
        lacks={lacks}
        perform={() => remove(name, compares ? entry : "anything").then(() => `${title} is deleted.`)}
      >
        <p>{compares ? `The key is deleted if it is still at revision ${entry.revision}.` : UNCOMPARED}</p>
      </Action>
    </>
  );
  if (!mayRead) {
    return (
      <Card title={title}>
        <Empty title="You may not read this key" />
      </Card>
    );
  }
  return (
    <>
      <Card title={title} tools={tools}>
        <Loaded from={polled}>
          {(now) => (
            <>
              {now ? <EntryFacts {...now} /> : <Empty title="This key does not exist" />}
              {edited ? (
                <Editor {...{ name, compares, now, draftId }} first={edited} onClose={closeEditor} />
              ) : (
                now && <Value value={now.value} />
              )}
            </>
          )}
        </Loaded>
      </Card>
      {compares && entry !== undefined && <KeyHistory name={name} now={entry} lacks={lacks} />}
    </>
  );
}

function EntryFacts({ value, revision, created, version, lease }: Entry) {
  const Lease = lease && (
    <a class="mono" href={link("leases", { lease })}>
      {lease}
    </a>
  );
  return (
    <Facts of={{ Revision: revision, "Created at": created, Version: version, Size: size(value.length), Lease }} />
  );
}

function Value({ value }: { value: Bytes }) {
  const { text, isEscaped } = useMemo(() => shown(value), [value]);
  return (
    <>
      {/* biome-ignore lint/a11y/noNoninteractiveTabindex: the keyboard scrolls a long value */}
      <pre class="value" tabIndex={0}>
        {text || <i class="quiet">The value is empty.</i>}
      </pre>
      {isEscaped && <p class="more">{ESCAPED}</p>}
    </>
  );
}

/** `first` is the entry at which the edit began, and `now` the present one. */
function Editor({
  name,
  compares,
  first,
  now,
  draftId,
  onClose,
}: Props & { first: Entry; now: Entry | null; draftId: string; onClose: () => void }) {
  const { text, isEscaped, read } = useMemo(() => shown(first.value), [first]);
  const [draft, setDraft] = useState(drafts.get(draftId)?.draft ?? text);
  const [base, setBase] = useState((drafts.get(draftId) ?? { base: first }).base);
  useLayoutEffect(() => {
    if (draft === text) drafts.delete(draftId);
    else drafts.set(draftId, { first, base, draft });
  }, [draftId, first, base, draft, text]);
  const area = useRef<HTMLTextAreaElement>(null);
  useLayoutEffect(() => area.current?.focus(), []);
  const before = base?.value;
  const value = useMemo(() => read(draft), [draft, read]);

  const save = async () => {
    await put(name, value, compares ? base : "anything");
    onClose();
    return `${escaped(name)} is saved.`;
  };
  return (
    <div class="editor">
      {compares && now?.revision !== base?.revision && (
        <>
          <Notice tone="warning">Somebody has {now ? "changed" : "deleted"} the key while you were editing it:</Notice>
          <Difference before={before} after={now?.value} />
          <button type="button" onClick={() => setBase(now)}>
            Let my text replace that change
          </button>
        </>
      )}
      <textarea
        ref={area}
        aria-label="Value"
        rows={12}
        spellcheck={false}
        value={draft}
        onInput={(event) => setDraft(event.currentTarget.value)}
      />
      {isEscaped && <small>{ESCAPED}</small>}
      <footer>
        <button type="button" onClick={onClose}>
          Discard
        </button>
        <Action verb="Save" title={`Save ${escaped(name)}?`} perform={save}>
          <Difference before={before} after={value} />
          {!compares && <p>{UNCOMPARED}</p>}
        </Action>
      </footer>
    </div>
  );
}
