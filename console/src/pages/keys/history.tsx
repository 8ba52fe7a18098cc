// The changes of a key that are not compacted, each with its difference from the one before.

import { useState } from "preact/hooks";
import { type Change, type Entry, historyPath, loadHistory, put } from "../../api/keys";
import { type Bytes, escaped } from "../../bytes";
import { size } from "../../format";
import { Action } from "../../parts/action";
import { Badge, Card, Empty, Loaded } from "../../parts/basics";
import { Difference } from "../../parts/difference";
import { Pager, usePages } from "../../parts/pager";
import { usePoll } from "../../poll";

interface Props {
  name: Bytes;
  now: Entry | null;
  /** What the user needs to restore a revision. */
  lacks?: string;
}

/** Another revision of the key loads the newest page again. */
export function KeyHistory(props: Props) {
  const { name, now } = props;
  const pages = usePages(historyPath(name));
  const isDots = name === "." || name === ".."; // browsers resolve these in a path, however they are encoded
  const load = (signal: AbortSignal) => loadHistory(pages.path, signal);
  const polled = usePoll(pages.path, 30_000, isDots ? undefined : load, pages.trail.length === 0 && now?.revision);
  if (isDots) return null;
  return (
    <Card title="History">
      <Loaded from={polled}>
        {({ changes, compacted, next }) => (
          <>
            <div class="history">
              {changes.map((change, at) => (
                <Step
                  key={String(change.revision)}
                  {...props}
                  change={change}
                  earlier={changes[at + 1]}
                  isFirst={at === 0}
                />
              ))}
            </div>
            {changes.length === 0 && <Empty title="No change is known" />}
            {!next && compacted > 0 && (
              <p class="more">What was replaced before revision {String(compacted)} is compacted.</p>
            )}
            <Pager pages={pages} next={next} />
          </>
        )}
      </Loaded>
    </Card>
  );
}

function Step({ change, earlier, isFirst, ...key }: Props & { change: Change; earlier?: Change; isFirst: boolean }) {
  const [isOpen, setOpen] = useState(isFirst && earlier !== undefined);
  const value = (one?: Change) => (one?.type === "put" ? one.value : undefined);
  return (
    <details open={isOpen} onToggle={(event) => setOpen(event.currentTarget.open)}>
      <summary>
        Revision {String(change.revision)} <ChangeBadge {...change} />{" "}
        {change.type === "put" && <small>{size(change.value.length)}</small>}
      </summary>
      {isOpen && (earlier || change.type === "put") && <Difference before={value(earlier)} after={value(change)} />}
      {isOpen && change.type === "put" && change.value !== key.now?.value && <Restore {...key} change={change} />}
    </details>
  );
}

/** Writes the value of an old revision as a new one. */
function Restore({ name, now, lacks, change: { revision, value } }: Props & { change: Change }) {
  const perform = () =>
    put(name, value, now).then(() => `${escaped(name)} has the value of revision ${revision} again.`);
  return (
    <footer>
      <Action verb="Restore" title={`Restore revision ${revision} of ${escaped(name)}?`} {...{ lacks, perform }}>
        <Difference before={now?.value} after={value} />
      </Action>
    </footer>
  );
}

export function ChangeBadge({ type, version }: Change) {
  if (type === "delete") return <Badge tone="error">deleted</Badge>;
  return version === 1 ? <Badge tone="good">created</Badge> : <Badge>changed</Badge>;
}
