// The keys: one level of the tree on the left, and one key, or the changes below the level, on the right.

import { useState } from "preact/hooks";
import { type Keyspace, loadKeyspaces } from "../../api/cluster";
import { Failure } from "../../api/http";
import { loadEntry, put } from "../../api/keys";
import type { User } from "../../api/user";
import { type Bytes, escaped, fromText, unescaped } from "../../bytes";
import { later } from "../../later";
import { Action } from "../../parts/action";
import { Empty, Page } from "../../parts/basics";
import { ChoiceFilter, TextFilter } from "../../parts/filter";
import { usePoll } from "../../poll";
import { refine, route } from "../../route";
import { useStore } from "../../store";
import { Changes } from "./changes";
import { KeyView } from "./key";
import { Level } from "./level";

const KeyFiles = later("KeyFiles");
const DELIMITERS: [string, string][] = [
  ["", "Split at /"],
  [":", "Split at :"],
  [".", "Split at ."],
  ["none", "Flat list"],
];

export function KeysPage({ user }: { user: User }) {
  const { query } = useStore(route);
  const bytes = (name: string) => unescaped(query.get(name) ?? "");
  const [key, search] = [bytes("key"), bytes("search")];
  const prefix = listable(user, bytes("prefix"), key);
  const delimiter = query.get("delimiter") === "none" ? fromText("") : bytes("delimiter") || fromText("/");
  const listed = usePoll("", 10_000, user.mayList("keyspace") ? loadKeyspaces : undefined);
  const keyspaces = listed.value ?? [];
  // What may be asked about a key depends on its keyspace.
  const isSettled = !user.mayList("keyspace") || Boolean(listed.value ?? listed.failure);
  const [follows, setFollows] = useState(false);
  const [showsFiles, setShowsFiles] = useState(false);

  const create = async (fields: FormData) => {
    const created = unescaped(String(fields.get("key")));
    const compares = canCompare(keyspaces, created);
    if (!compares && (await loadEntry(created))) throw new Failure(412, "Nothing was written: the key exists already.");
    await put(created, fromText(String(fields.get("value"))), compares ? null : "anything");
    refine({ key: escaped(created) });
    return `${escaped(created)} is created.`;
  };
  const tools = (
    <>
      <button type="button" disabled={!user.mayReadPrefix(prefix)} onClick={() => setFollows(!follows)}>
        {follows ? "Stop following" : "Follow changes"}
      </button>
      <button type="button" aria-expanded={showsFiles} onClick={() => setShowsFiles(!showsFiles)}>
        Files
      </button>
      <Action verb="Create" title="Create a key" lacks={user.lacksAnyWrite()} perform={create}>
        <label>
          Key
          <input
            name="key"
            class="mono"
            required
            defaultValue={escaped(prefix)}
            spellcheck={false}
            autocapitalize="off"
          />
        </label>
        <label>
          Value
          <textarea name="value" rows={8} spellcheck={false} />
        </label>
        {keyspaces.some((keyspace) => !canCompare(keyspaces, fromText(keyspace.prefix))) && (
          <p>
            In a gossip or quorum keyspace, this overwrites a key that was created a moment ago, or that this node has
            not heard of yet.
          </p>
        )}
      </Action>
    </>
  );

  return (
    <Page title="Keys" tools={tools}>
      <div class="toolbar">
        <TextFilter
          name="search"
          label="Search"
          hint={prefix ? `Search below ${escaped(prefix)}` : "Search all keys"}
        />
        <ChoiceFilter name="delimiter" label="Delimiter" options={DELIMITERS} />
      </div>
      <div class="browser">
        <Level {...{ user, prefix, delimiter, search }} chosen={key} />
        <div class="stack">
          {isSettled && showsFiles && <KeyFiles {...{ user, prefix }} compares={(one) => canCompare(keyspaces, one)} />}
          {isSettled && follows && user.mayReadPrefix(prefix) && (
            <Changes prefix={prefix} keyspace={holder(keyspaces, prefix)} onDisplaced={() => setFollows(false)} />
          )}
          {isSettled && key && <KeyView key={key} user={user} name={key} compares={canCompare(keyspaces, key)} />}
          {!key && !follows && !showsFiles && (
            <div class="card">
              <Empty title="No key is chosen">Choose one to see its value and its history, or to edit it.</Empty>
            </div>
          )}
        </div>
      </div>
    </Page>
  );
}

/** If the user may not list `wanted`, a prefix of the chosen key that the user may list stands for it. */
function listable(user: User, wanted: Bytes, key: Bytes): Bytes {
  if (user.mayReadPrefix(wanted)) return wanted;
  return user.readable().prefixes.find((prefix) => key.startsWith(prefix)) ?? wanted;
}

/** The keyspace with the longest prefix that the key has. */
function holder(keyspaces: Keyspace[], key: Bytes): Keyspace | undefined {
  const holders = keyspaces.filter((keyspace) => key.startsWith(fromText(keyspace.prefix)));
  return holders.sort((one, other) => other.prefix.length - one.prefix.length)[0];
}

/** Keyspaces without a log have neither transactions nor a history. */
function canCompare(keyspaces: Keyspace[], key: Bytes): boolean {
  const replication = holder(keyspaces, key)?.replication;
  return replication !== "quorum" && replication !== "gossip";
}
