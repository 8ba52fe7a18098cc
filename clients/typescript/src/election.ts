// Observes an election: reads the leader, then waits until the leader's key changes.

import { asBase64 } from "./bytes.js";
import { pause } from "./clock.js";
import { errorOf, refusal, Unreachable } from "./errors.js";
import type { CallOptions, Nodes } from "./failover.js";
import { pathOf } from "./keys.js";
import { POLL_INTERVAL_MS, patiently } from "./outage.js";
import { entryOfKeyValue, type KeyValue } from "./transaction.js";

/** etcd's Election service has no status for an election without candidates, only this text. */
const NO_LEADER = "election: no leader";
/** How long one request waits for a change. */
const WAIT_S = 5;

/** The leader of an election. A candidate is a lock with a `value`. */
export interface Leader {
  /** What it proclaims, such as its address. */
  value: Buffer;
  /** Grows with each new leader. */
  fence: number;
  /** The key that exists as long as it leads. */
  key: Buffer;
}

/** The leader, and the revision at which it was read. */
export async function readLeader(
  nodes: Nodes,
  name: string,
  { signal }: CallOptions,
): Promise<{ leader?: Leader; revision: number }> {
  const body = JSON.stringify({ name: asBase64(name) });
  const answer = await nodes.request("POST", "/v3/election/leader", { body, signal });
  if (answer.status !== 200) {
    if (refusal(answer) === NO_LEADER) return { revision: 0 };
    throw errorOf(answer);
  }
  const { kv, header } = answer.body as { kv: KeyValue; header: { revision: string } };
  const { value, created, key } = entryOfKeyValue(kv);
  return { leader: { value, fence: created, key }, revision: Number(header.revision) };
}

/** The present leader, and then each change. */
export async function* observe(
  nodes: Nodes,
  name: string,
  { signal }: CallOptions,
): AsyncGenerator<Leader | undefined, void> {
  const read = () => patiently(() => readLeader(nodes, name, { signal }), signal);
  let seen = await read();
  yield seen.leader;
  for (;;) {
    const began = performance.now();
    if (seen.leader) await untilChanged(nodes, seen.leader.key, seen.revision, signal);
    const before = seen.leader;
    seen = await read();
    if (isSame(before, seen.leader)) await pause(began + POLL_INTERVAL_MS - performance.now(), signal);
    else yield seen.leader;
  }
}

async function untilChanged(nodes: Nodes, key: Buffer, after: number, signal: AbortSignal | undefined): Promise<void> {
  try {
    await nodes.request("GET", `${pathOf(key)}?after=${after}&wait=${WAIT_S}`, { timeoutMs: 2000 * WAIT_S, signal });
  } catch (error) {
    if (!(error instanceof Unreachable)) throw error; // however the wait ends, the next read says what is true
  }
}

function isSame(one: Leader | undefined, other: Leader | undefined): boolean {
  if (!one || !other) return one === other;
  return one.fence === other.fence && one.key.equals(other.key) && one.value.equals(other.value);
}
