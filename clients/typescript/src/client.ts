// The entry to all that the package does. Each method hands over to the file that has its argument.

import { createSecureContext, type SecureContextOptions } from "node:tls";
import { asBuffer, type Bytes } from "./bytes.js";
import { type Leader, observe, readLeader } from "./election.js";
import { Endpoint } from "./endpoint.js";
import type { Answer } from "./errors.js";
import { type CallOptions, Nodes, type RequestOptions } from "./failover.js";
import { type Entry, Fenced, type Listing, pathOf, readEntry, readListing } from "./keys.js";
import { Lease, type LeaseOptions } from "./lease.js";
import { Lock, type LockOptions } from "./lock.js";
import { Login } from "./login.js";
import type { WorkerOptions } from "./shift.js";
import { Target, type TargetOptions } from "./target.js";
import { commit, deletePrefix, type Operation, type Outcome, type Transaction } from "./transaction.js";
import { Watch, type WatchOptions } from "./watch.js";
import { Worker } from "./worker.js";
import type { App } from "./workflows/app.js";
import type { Arguments, Workflow } from "./workflows/definitions.js";
import { Handle, type StartOptions } from "./workflows/handle.js";
import { type ServeOptions, serve } from "./workflows/worker.js";

/** Where a cluster is looked for if neither the program nor `QUORATE_ENDPOINTS` names one. */
const DEFAULT_ENDPOINTS = "127.0.0.1:2379";

export interface ClientOptions {
  /**
   * Nodes like `127.0.0.1:2379`, `https://node1:2379` or `[::1]:2379`, as a list or as a text with commas between.
   * Default: those of `QUORATE_ENDPOINTS`, or else `127.0.0.1:2379`.
   */
  endpoints?: string | readonly string[];
  /** `ca`, `cert` and `key`. With it all nodes are reached with TLS; without it only `https://` ones, with Node's CAs. */
  tls?: SecureContextOptions;
  /** The client logs in before the first request, and again when its token has expired. */
  user?: string;
  password?: string;
}

export interface PutOptions extends CallOptions {
  /** A `Lease.id`. The key is deleted when that lease ends. */
  lease?: bigint;
}

/** A way to a cluster. The first node that answers is asked, and stays the first as long as it does. */
export class Client implements AsyncDisposable {
  readonly #nodes: Nodes;

  /** Connects when it is first used. A text or a list stands for `endpoints`. */
  constructor(options: ClientOptions | string | readonly string[] = {}) {
    const given = typeof options === "string" || Array.isArray(options) ? { endpoints: options } : options;
    const { endpoints, tls, user, password = "" } = given as ClientOptions;
    const fromEnvironment = addressesIn(process.env.QUORATE_ENDPOINTS ?? "");
    const addresses = addressesIn(endpoints ?? (fromEnvironment.length ? fromEnvironment : DEFAULT_ENDPOINTS));
    if (!addresses.length) throw new RangeError("`endpoints` names no node");
    const context = tls && createSecureContext(tls);
    const nodes = addresses.map((address) => new Endpoint(address, context));
    this.#nodes = new Nodes(nodes, user === undefined ? undefined : new Login(user, password));
  }

  /** The value of a key, or undefined if the key does not exist. */
  async get(key: Bytes, options?: CallOptions): Promise<Buffer | undefined> {
    const entry = await this.entry(key, options);
    return entry?.value;
  }

  /** The value of a key with its revisions, or undefined if the key does not exist. */
  entry(key: Bytes, { signal }: CallOptions = {}): Promise<Entry | undefined> {
    return readEntry(this.#nodes, key, { signal });
  }

  /** All keys that begin with `prefix`, as they were at one revision. */
  entries(prefix: Bytes, { signal }: CallOptions = {}): Promise<Listing> {
    return readListing(this.#nodes, prefix, { signal });
  }

  /** Writes a key, and returns the revision of the write. */
  async put(key: Bytes, value: Bytes, { lease, signal }: PutOptions = {}): Promise<number> {
    const done = await (lease === undefined
      ? this.#nodes.call<{ revision: number }>("PUT", pathOf(key), { body: asBuffer(value), signal })
      : this.transaction({ success: [{ put: key, value, lease }] }, { signal }));
    return done.revision;
  }

  /**
   * Writes a key only if its last change has `revision`; 0 stands for a key that does not exist.
   * Returns the revision of the write, or undefined if nothing was written.
   */
  async compareAndSet(key: Bytes, value: Bytes, revision: number, options?: CallOptions): Promise<number | undefined> {
    const transaction: Transaction = { when: [[key, "revision", "=", revision]], success: [{ put: key, value }] };
    const outcome = await this.transaction(transaction, options);
    return outcome.succeeded ? outcome.revision : undefined;
  }

  /** Deletes a key, and returns whether it existed. */
  async delete(key: Bytes, { signal }: CallOptions = {}): Promise<boolean> {
    const done = await this.#nodes.call<{ deleted: number }>("DELETE", pathOf(key), { signal });
    return Boolean(done.deleted);
  }

  /** Deletes all keys that begin with `prefix`, which cannot be empty, and returns how many there were. */
  deletePrefix(prefix: Bytes, options: CallOptions = {}): Promise<number> {
    return deletePrefix(this.#nodes, prefix, options);
  }

  /** Does all of `success` if all of `when` hold, and else all of `failure`, at one revision. */
  transaction<const Success extends readonly Operation[] = [], const Failure extends readonly Operation[] = []>(
    transaction: Transaction<Success, Failure>,
    options: CallOptions = {},
  ): Promise<Outcome<Success, Failure>> {
    return commit(this.#nodes, transaction, options) as Promise<Outcome<Success, Failure>>;
  }

  /** Each change of a key, or of all keys that begin with it. `signal` also ends the watch after it has begun. */
  watch(key: Bytes, options: WatchOptions = {}): Promise<Watch> {
    return Watch.open(this.#nodes, key, options);
  }

  /** A new lease, which is renewed until it is revoked. */
  lease(options: LeaseOptions = {}): Promise<Lease> {
    return Lease.grant(this.#nodes, options);
  }

  /**
   * Waits for a lock. Rejects with `Held` when `waitMs` is over, and with `Unreachable` if no node can say for 5 seconds
   * more whether the lock is free. A wait that `signal` ends leaves the queue.
   */
  lock(name: string, options: LockOptions = {}): Promise<Lock> {
    return Lock.acquire(this.#nodes, name, options);
  }

  /** Writes under a lock that another process holds. `token` is its `Lock.token`, or `QUORATE_FENCE`. */
  fenced(token: string): Fenced {
    return new Fenced(this.#nodes, token);
  }

  /** The leader of an election, or undefined if nobody leads. */
  async leader(name: string, options: CallOptions = {}): Promise<Leader | undefined> {
    const { leader } = await readLeader(this.#nodes, name, options);
    return leader;
  }

  /**
   * The present leader of an election, and then each change. Leaders that follow each other quickly may be skipped, but
   * never the newest. Rejects with `Unreachable` when no node has answered for 10 seconds.
   */
  observe(name: string, options: CallOptions = {}): AsyncGenerator<Leader | undefined, void> {
    return observe(this.#nodes, name, options);
  }

  /**
   * Makes the server at `address` a target of a service of the proxy, until it leaves. Call this once the server listens.
   * Only this first registration can fail; afterwards the target waits out outages and lost leases.
   */
  register(service: string, address: string, options: TargetOptions = {}): Promise<Target> {
    return Target.register(this.#nodes, service, address, options);
  }

  /** A worker for the activities of workflows. */
  worker(options: WorkerOptions = {}): Worker {
    return new Worker(this.#nodes, options);
  }

  /**
   * Registers the workflows of an app and does their tasks, until `signal` is aborted, or without one until SIGINT or
   * SIGTERM. Then it finishes the steps that have begun. It waits out outages, and rejects with `Refused`.
   */
  serve(app: App, options: ServeOptions = {}): Promise<void> {
    return serve(this.#nodes, app, options);
  }

  /** Starts an execution of a workflow or of any state machine, or finds the one that has this name and this input. */
  start<Input, Result>(
    workflow: Workflow<Input, Result>,
    ...rest: Arguments<Input, StartOptions>
  ): Promise<Handle<Result>>;
  start<Result = unknown>(workflow: string, input?: unknown, options?: StartOptions): Promise<Handle<Result>>;
  start(workflow: Workflow | string, input?: unknown, options: StartOptions = {}): Promise<Handle> {
    return Handle.start(this.#nodes, workflow, input, options);
  }

  /** The handle of the execution with this name. Nothing is asked yet. */
  execution<Result = unknown>(workflow: Workflow<never, Result> | string, name: string): Handle<Result> {
    return new Handle(this.#nodes, workflow, name);
  }

  /**
   * What the first node answers which can, whatever the status. A write of keys is done once, also when the node that
   * was asked first wakes much later. Rejects with `Unreachable` if no node answers: `Unknown` if it may have been done.
   */
  request<Body = unknown>(method: string, path: string, options?: RequestOptions): Promise<Answer<Body>> {
    return this.#nodes.request(method, path, options) as Promise<Answer<Body>>;
  }

  /** Closes the idle connections. A process can end without this, and the client can be used again. */
  close(): void {
    for (const endpoint of this.#nodes.inOrder) endpoint.close();
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.close();
  }
}

function addressesIn(endpoints: string | readonly string[]): string[] {
  const addresses = [endpoints].flat().flatMap((text) => text.split(","));
  return addresses.map((address) => address.trim()).filter(Boolean);
}
