/**
 * The entry point of all requests to the queues of one shard, on the shard's primary.
 *
 * A request is checked against the policy (access.ts). It then waits for jobs that were committed
 * before it but are still on their way from transactions or sessions' outboxes, so that a caller
 * reads its own writes. Then its handler runs (requests.ts).
 *
 * Two requests take other paths. `queues` is answered here, for all queues of the shard. `stage`
 * comes only from transactions, and goes to `admit` instead of `call`.
 */
import type { Principal } from "@mycnet/protocols/identity";
import {
  CallError,
  type ChangesInput,
  type Host,
  type Peers,
  type Policy,
  policyChanged,
  type QueueStatus,
  serviceName,
  type SessionCallContext,
} from "../../../../core/mod.ts";
import { groupOf } from "../../../shared/shards/placement.ts";
import type { PreparedRow } from "../../shards/engines/committed_work.ts";
import { queueFull } from "../requests/wire.ts";
import {
  type EngineShard,
  isQuery,
  type ShardEngine,
  type StagedContext,
} from "../../shards/engines/engine.ts";
import type { LongPolls } from "../../shards/engines/long_polls.ts";
import type { JobBatch } from "../../shared/jobs.ts";
import { QueueAccess } from "./access.ts";
import { HostedQueue } from "./hosted_queue.ts";
import type { JobCounts } from "./job_counts.ts";
import { prefetchFor } from "./prefetch.ts";
import { requests } from "./requests.ts";

/** The most queues that one shard keeps open. */
const maxQueues = 500;
/** The pause before the stored queues are listed again after a failure, in ms. */
const retryMs = 1000;
/** A caller may lose its permission while these long polls wait, so they are checked again. */
const longPollRequests: readonly string[] = ["sync", "wait", "outcomes"];
/** These requests need not wait for jobs that were committed before them. */
const requestsWithoutWait: readonly string[] = ["sync", "outcomes"];
/** These requests need room in the queue, and let a refused outbox go first. */
const addingRequests: readonly string[] = ["add", "submit", "stage"];
/** The key of the session in which a transaction _stages_ its jobs: keeps them until its commit. */
const stagedKey = /^(?<queue>[^/]+)\/staged\/[\w.-]+$/;

/** The dependencies of {@linkcode QueueEngine}. */
export interface EngineDependencies {
  readonly host: Host;
  readonly longPolls: LongPolls;
  readonly counts: JobCounts;
  readonly policy: Policy;
  readonly peers: Peers;
}

/** The context of a call in a transaction, whose jobs are the state of one session. */
export type StageContext = StagedContext<Pick<JobBatch, "jobs">>;

/** Checks each request, and passes it to its queue. */
export class QueueEngine implements ShardEngine {
  readonly queues = new Map<string, HostedQueue>();
  readonly #dependencies: EngineDependencies;
  readonly #shard: EngineShard;

  constructor(dependencies: EngineDependencies, shard: EngineShard) {
    this.#dependencies = dependencies;
    this.#shard = shard;
    const listener = dependencies.host.on(policyChanged, () => this.#dismissWorkers());
    shard.signal.addEventListener("abort", () => {
      listener[Symbol.dispose]();
      this.queues.forEach((it) => it.close(shard.signal.reason));
    });
    this.#openAll();
  }

  async call(method: string, input: unknown, context: SessionCallContext): Promise<unknown> {
    const { caller, sessionCall: { key: name } } = context;
    if (method === "queues") {
      return this.statuses().filter((it) => this.#accessOf(caller, it.name).maySeeStatus);
    }
    if (!Object.hasOwn(requests, method)) {
      throw new CallError("invalid_argument", `${method} needs a transaction`);
    }
    const access = this.#accessOf(caller, name);
    access.authorize(method, input);
    this.#refuseResumeAfterRestore(method, input);

    const earlierJobs = this.#waitForEarlierJobs(name, method, () => context.deadline());
    const hasToWait = earlierJobs !== undefined;
    if (hasToWait) await earlierJobs;

    const permitted = access.permittedInput(method, input) as never;
    const handle = (): unknown =>
      requests[method as keyof typeof requests](this.#openWithinLimit(name), permitted, context);
    const { policy } = this.#dependencies;
    const revisionBefore = policy.revision;
    let result: unknown;
    if (isQuery(method, input)) {
      result = await this.#shard.query(`listings of ${name}`, context, handle);
    } else if (hasToWait) {
      result = await this.#handleUnlessRepeated(context, handle);
    } else {
      result = await handle();
    }

    const hasPolicyChanged = policy.revision !== revisionBefore;
    if (hasPolicyChanged && longPollRequests.includes(method)) access.authorize(method, input);
    return result;
  }

  #refuseResumeAfterRestore(method: string, input: unknown): void {
    const isResume = method === "pause" && input === false;
    if (!isResume || !this.#shard.isPaused) return;
    const remedy = "Run `mycnet restore --unpause` first.";
    throw new CallError("conflict", "all queues are paused by a restore", { remedy });
  }

  /** A retry may have run while a call waited. Loading no rows deduplicates the call again. */
  #handleUnlessRepeated(context: SessionCallContext, handle: () => unknown): Promise<unknown> {
    return this.#shard.load([], context, handle);
  }

  changes({ id = "" }: ChangesInput, context: SessionCallContext): AsyncIterable<unknown> {
    const { caller, sessionCall: { key: name } } = context;
    this.#accessOf(caller, name).authorize("get", id);
    return this.#openWithinLimit(name).notices.open(id);
  }

  prefetch(method: string, input: unknown, name: string): Promise<unknown> | undefined {
    const hosted = this.queues.get(name);
    return hosted && prefetchFor(hosted, method, input);
  }

  /** Checks a transaction's call, and returns the batch to stage. */
  async admit({ method, caller, key, deadline }: StageContext, batch: JobBatch): Promise<JobBatch> {
    const name = stagedKey.exec(key)?.groups?.queue;
    if (method !== "stage" || !name) {
      throw new CallError("invalid_argument", "use tx.queue to add jobs");
    }
    const access = this.#accessOf(caller, name);
    access.authorize(method, batch);
    await this.#waitForEarlierJobs(name, method, deadline);
    if (this.#openWithinLimit(name).queue.room <= 0) throw queueFull(name);
    return access.permittedInput(method, batch);
  }

  isEmpty(): boolean {
    return this.queues.values().every((it) => it.catchUp().meta.totals.added === 0);
  }

  /** Tells a queue that a transaction has committed a row with jobs for it. */
  committed(key: string): void {
    const [name, kind] = key.split("/", 2);
    if (kind === "staged") this.#open(name).stage(key);
  }

  /** Returns the status of each queue. */
  statuses(): QueueStatus[] {
    return [...this.queues.values()].filter((it) => it.exists).map((it) => it.status());
  }

  /** Returns a promise if jobs that were committed before a request may still be on their way. */
  #waitForEarlierJobs(
    name: string,
    method: string,
    deadline: () => number,
  ): Promise<unknown> | undefined {
    if (requestsWithoutWait.includes(method)) return undefined;
    const isOwn = ({ key }: PreparedRow): boolean => groupOf(key) === name;
    // If sessions' outboxes deliver to this queue, they are waited for, except by a delivery
    // itself.
    const hasSenders = (): boolean =>
      method !== "deliver" && this.#openWithinLimit(name).hasSenders;
    const incoming = this.#shard.incoming.beforeRequest(deadline, isOwn, hasSenders);
    // A direct add must not take the room for which an outbox waits since the queue was full.
    const hosted = addingRequests.includes(method) ? this.queues.get(name) : undefined;
    if (!hosted?.refusedSenders.areExpected) return incoming;
    const refused = hosted.refusedSenders.letGoFirst(() => hosted.queue.room > 0, deadline() / 2);
    return Promise.all([incoming, refused]);
  }

  /** Opens every stored queue, since delays end and workers are lost without any request. */
  #openAll(): void {
    const shard = this.#shard;
    try {
      let after = "";
      while (true) {
        const [row] = shard.scan("", after);
        if (row === undefined) return;
        const [key] = row;
        const [name] = key.split("/", 1);
        this.#open(name).stepIn(0);
        after = `${name}/~`; // Sorts after all rows of this queue.
      }
    } catch {
      // A damaged copy reports itself, and its shard moves.
      this.#dependencies.host.sleep(retryMs, shard.signal).then(() => this.#openAll(), () => {});
    }
  }

  #open(name: string): HostedQueue {
    return this.queues.getOrInsertComputed(
      name,
      () => new HostedQueue(this.#dependencies, this.#shard, name),
    );
  }

  /** Returns a queue. At the limit, it evicts an unused one to make room. @throws `overloaded`. */
  #openWithinLimit(name: string): HostedQueue {
    this.#shard.signal.throwIfAborted();
    if (this.queues.has(name) || this.queues.size < maxQueues) return this.#open(name);
    const unused = this.queues.values().find((it) => !it.exists && it.waiters.isEmpty);
    if (unused === undefined) {
      throw new CallError("overloaded", `the shard of "${name}" already has ${maxQueues} queues`, {
        remedy: "Use one queue with a key for each tenant, and not a queue for each.",
      });
    }
    unused.close(new CallError("overloaded", "too many queues are in use"));
    this.queues.delete(unused.name);
    return this.#open(name);
  }

  #accessOf(caller: Principal, name: string): QueueAccess {
    if (!serviceName.test(name)) {
      throw new CallError("invalid_argument", `${JSON.stringify(name)} is no queue's name`);
    }
    const findJob = (id: string) => this.queues.get(name)?.queue.get(id);
    return new QueueAccess(this.#dependencies.policy, caller, name, findJob);
  }

  /** Gives the jobs of workers that have lost their permission to others. */
  #dismissWorkers(): void {
    for (const { name, workers } of this.queues.values()) {
      for (const node of workers.nodes) {
        const peer = this.#dependencies.peers.link(node)?.peer;
        if (peer === undefined || this.#accessOf(peer, name).mayWork) continue;
        workers.lose(node, Infinity, "the policy no longer lets the worker run these jobs");
      }
    }
  }
}
