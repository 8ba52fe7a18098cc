// One level of the tree of keys, or the keys that a search finds below it.

import { listingPath, loadCount, loadListing, type Name } from "../../api/keys";
import type { User } from "../../api/user";
import { type Bytes, escaped } from "../../bytes";
import { count, size } from "../../format";
import { Badge, Empty, Loaded } from "../../parts/basics";
import { Pager, usePages } from "../../parts/pager";
import { Readable } from "../../parts/readable";
import { usePoll } from "../../poll";
import { link, route } from "../../route";

const FOLDER_ICON = "M1.5 3h4.5l1.5 2h7v8h-13z";
const KEY_ICON = "M3.5 1.5h6l3 3v10h-9zM6 8h4M6 11h4";
/** A search or a count may read many keys, so the page repeats them rarely. */
const COSTLY_PAUSE_MS = 30_000;

interface Props {
  user: User;
  prefix: Bytes;
  delimiter: Bytes;
  search: Bytes;
  chosen: Bytes;
}

export function Level({ user, prefix, delimiter, search, chosen }: Props) {
  const mayRead = user.mayReadPrefix(prefix);
  const pages = usePages(listingPath(prefix, delimiter, search));
  const listing = usePoll(
    pages.path,
    search ? COSTLY_PAUSE_MS : 2000,
    mayRead ? (signal) => loadListing(pages.path, signal) : undefined,
  );
  const total = usePoll(prefix, COSTLY_PAUSE_MS, mayRead ? (signal) => loadCount(prefix, signal) : undefined).value;
  // A level without prefixes and without further pages has its count at hand, and that one is fresher.
  const names = listing.value?.names;
  const isWhole = !search && pages.trail.length === 0 && !listing.value?.next && names?.every((name) => !name.isPrefix);
  const keyCount = isWhole ? names?.length : total;

  return (
    <section class="card" aria-label="List of keys">
      <nav class="path" aria-label="Prefix">
        <a href={folderLink("")}>All keys</a>
        {ancestors(prefix, delimiter).map((ancestor, at, all) => (
          <a key={ancestor} class="mono" href={folderLink(ancestor)}>
            {escaped(ancestor.slice(all[at - 1]?.length))}
          </a>
        ))}
        {keyCount !== undefined && <small>{count(keyCount, "key")}</small>}
      </nav>
      {mayRead ? (
        <Loaded from={listing}>
          {({ names, next }) => (
            <>
              <ul class="entries">
                {names.map((name) => (
                  <Row key={`${name.isPrefix} ${name.name}`} {...name} {...{ prefix, chosen }} />
                ))}
              </ul>
              {names.length === 0 && search && (
                <Empty title={next ? "No match so far: the next page searches on" : "No key matches"} />
              )}
              {names.length === 0 && !search && !next && (
                <Empty title="No keys here yet" command="quorate put greeting hello">
                  Create one above, or in a terminal:
                </Empty>
              )}
              <Pager pages={pages} next={next} />
            </>
          )}
        </Loaded>
      ) : (
        <Readable user={user} page="keys" />
      )}
    </section>
  );
}

function Row({
  name,
  isPrefix,
  valueBytes,
  isLeased,
  keyspace,
  prefix,
  chosen,
}: Name & { prefix: Bytes; chosen: Bytes }) {
  const text = escaped(name.slice(prefix.length) || name);
  return (
    <li>
      <a
        href={isPrefix ? folderLink(name) : keyLink(name)}
        class={isPrefix ? "folder" : undefined}
        aria-current={!isPrefix && name === chosen}
      >
        <svg viewBox="0 0 16 16" aria-hidden="true">
          <path d={isPrefix ? FOLDER_ICON : KEY_ICON} />
        </svg>
        <span class="mono" title={text}>
          {text}
        </span>
        {keyspace && <Badge tone="info">keyspace {keyspace}</Badge>}
        {isLeased && <Badge>lease</Badge>}
        {valueBytes !== undefined && <small>{size(valueBytes)}</small>}
      </a>
    </li>
  );
}

/** The prefixes from the top of the tree down to `prefix`. */
function ancestors(prefix: string, delimiter: string): string[] {
  const parts = delimiter ? prefix.split(delimiter) : [prefix];
  const all = parts.map((_, at) => parts.slice(0, at + 1).join(delimiter) + (at < parts.length - 1 ? delimiter : ""));
  return parts.at(-1) ? all : all.slice(0, -1);
}

function folderLink(prefix: string): string {
  return link("keys", { prefix: escaped(prefix), delimiter: route.value.query.get("delimiter") ?? undefined });
}

/** Chooses a key, and leaves the list as it is. */
export function keyLink(key: Bytes): string {
  return link("keys", { ...Object.fromEntries(route.value.query), key: escaped(key) });
}
