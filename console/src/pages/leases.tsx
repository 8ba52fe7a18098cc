// The leases with the time that each has left, and the keys of one of them.

import { useState } from "preact/hooks";
import type { Int } from "../api/http";
import { LEASES_PATH, leasePath, loadLease, loadLeases, revoke } from "../api/locks";
import type { User } from "../api/user";
import { escaped, fromText } from "../bytes";
import { count, duration } from "../format";
import { Action } from "../parts/action";
import { Card, Empty, Facts, Loaded, Page, Table, Unreached } from "../parts/basics";
import { Pager, usePages } from "../parts/pager";
import { usePoll } from "../poll";
import { link, refine, route } from "../route";
import { useStore } from "../store";

/** A term of more than ten years is that of a lock which never ends. */
const TERM_MS_MAX = 10 * 365 * 86_400_000;

export function LeasesPage({ user }: { user: User }) {
  const chosen = useStore(route).query.get("lease");
  const pages = usePages(LEASES_PATH);
  // Only the node knows which keys have a lease, and a refusal goes into the audit log. So a user with fewer rights chooses to ask.
  const [tries, setTries] = useState(false);
  const asks = tries || user.mayReadPrefix(fromText(""));
  const polled = usePoll(pages.path, 1000, asks ? (signal) => loadLeases(pages.path, signal) : undefined);
  return (
    <Page title="Leases" tools={polled.value && <span class="quiet">{count(polled.value.count, "lease")}</span>}>
      <div class={chosen ? "browser" : undefined}>
        <div class="card">
          {!asks ? (
            <Empty title="You may read only some keys">
              The list of leases needs the permission to read all keys that have a lease.{" "}
              <button type="button" onClick={() => setTries(true)}>
                Try to list them
              </button>
            </Empty>
          ) : polled.failure?.isDenied ? (
            <Empty title="You may not list the leases">
              That needs the permission to read all keys that have a lease.
            </Empty>
          ) : (
            <Loaded from={polled}>
              {({ leases, next }) => (
                <>
                  {leases.length > 0 ? (
                    <Table label="leases" columns={["Lease", "#Term", "#Time left"]}>
                      {leases.map(({ lease, term_ms, left_ms }) => (
                        <tr key={lease} aria-current={lease === chosen}>
                          <th scope="row" class="mono">
                            <a href={link("leases", { lease })}>{lease}</a>
                          </th>
                          <td class="number">{term(term_ms)}</td>
                          <td class="number">{left_ms === undefined ? "unknown" : term(left_ms)}</td>
                        </tr>
                      ))}
                    </Table>
                  ) : (
                    <Empty title="There is no lease" command="quorate lease grant 60">
                      The keys of a lease are deleted when nobody renews it. Try one:
                    </Empty>
                  )}
                  <Pager pages={pages} next={next} />
                </>
              )}
            </Loaded>
          )}
        </div>
        {chosen && (
          <div class="stack">
            <LeaseView key={chosen} lease={chosen} />
          </div>
        )}
      </div>
    </Page>
  );
}

function LeaseView({ lease }: { lease: string }) {
  const pages = usePages(leasePath(lease));
  const polled = usePoll(pages.path, 2000, (signal) => loadLease(pages.path, signal));
  const title = `Lease ${lease}`;
  if (polled.failure?.status === 404) {
    return (
      <Card title={title}>
        <Empty title="This lease has ended" />
      </Card>
    );
  }
  const perform = async () => {
    await revoke(lease);
    refine({ lease: undefined });
    return `The lease ${lease} is revoked.`;
  };
  const tools = polled.value && (
    <Action verb="Revoke" title={`Revoke the lease ${lease}?`} tone="danger" perform={perform}>
      <p>All its keys are deleted, and the locks that it holds are lost.</p>
    </Action>
  );
  return (
    <Card title={title} tools={tools}>
      <Loaded from={polled}>
        {({ term_ms, left_ms, keys, unreached, next }) => (
          <>
            <Facts of={{ Term: term(term_ms), "Time left": left_ms === undefined ? "unknown" : term(left_ms) }} />
            <Unreached keyspaces={unreached} what="keys" />
            <ul class="entries">
              {keys.map(escaped).map((key) => (
                <li key={key}>
                  <a href={link("keys", { key })}>
                    <span class="mono">{key}</span>
                  </a>
                </li>
              ))}
            </ul>
            {keys.length === 0 && <p class="more">It has no keys.</p>}
            <Pager pages={pages} next={next} />
          </>
        )}
      </Loaded>
    </Card>
  );
}

function term(milliseconds: Int): string {
  return milliseconds > TERM_MS_MAX ? "no end" : duration(milliseconds);
}
