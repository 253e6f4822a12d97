/** The queues of one shard, on its primary. */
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

const maxQueues = 500;
const retryMs = 1000;
/** The requests that wait for their answer, and may lose their permission meanwhile. */
const heldRequests: readonly string[] = ["sync", "wait", "outcomes"];
/** The requests that follow nothing that a caller has committed. */
const unorderedRequests: readonly string[] = ["sync", "outcomes"];
const addingRequests: readonly string[] = ["add", "submit", "stage"];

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
    const { caller, sessionCall: { key } } = context;
    if (method === "queues") {
      return this.statuses().filter((it) => this.#accessOf(caller, it.name).maySeeStatus);
    }
    if (!Object.hasOwn(requests, method)) {
      throw new CallError("invalid_argument", `${method} needs a transaction`);
    }
    const access = this.#accessOf(caller, key);
    access.authorize(method, input);
    if (method === "pause" && input === false && this.#shard.isPaused) {
      const remedy = "Run `mycnet restore --unpause` first.";
      throw new CallError("conflict", "all queues are paused by a restore", { remedy });
    }
    const earlierWork = this.#earlierWork(key, method, () => context.deadline());
    if (earlierWork !== undefined) await earlierWork;
    const permitted = access.permittedInput(method, input) as never;
    const answer = (): unknown =>
      requests[method as keyof typeof requests](this.#admitQueue(key), permitted, context);
    const { policy } = this.#dependencies;
    const { revision } = policy;
    let result: unknown;
    if (isQuery(method, input)) {
      result = await this.#shard.query(`listings of ${key}`, context, answer);
    } else if (earlierWork === undefined) result = await answer();
    else result = await this.#shard.load([], context, answer); // A retry may have run meanwhile.
    const mayBeWithdrawn = policy.revision !== revision && heldRequests.includes(method);
    if (mayBeWithdrawn) access.authorize(method, input);
    return result;
  }

  changes({ id = "" }: ChangesInput, context: SessionCallContext): AsyncIterable<unknown> {
    const { caller, sessionCall: { key } } = context;
    this.#accessOf(caller, key).authorize("get", id);
    return this.#admitQueue(key).notices.open(id);
  }

  prefetch(method: string, input: unknown, name: string): Promise<unknown> | undefined {
    const hosted = this.queues.get(name);
    return hosted && prefetchFor(hosted, method, input);
  }

  /** Checks a transaction's call, and returns the batch to stage. */
  async admit({ method, caller, key, deadline }: StageContext, batch: JobBatch): Promise<JobBatch> {
    const [, name] = /^([^/]+)\/staged\/[\w.-]+$/.exec(key) ?? [];
    if (method !== "stage" || !name) {
      throw new CallError("invalid_argument", "use tx.queue to add jobs");
    }
    const access = this.#accessOf(caller, name);
    access.authorize(method, batch);
    await this.#earlierWork(name, method, deadline);
    if (this.#admitQueue(name).queue.room <= 0) throw queueFull(name);
    return access.permittedInput(method, batch);
  }

  isEmpty(): boolean {
    return this.queues.values().every((it) => it.catchUp().meta.totals.added === 0);
  }

  committed(key: string): void {
    const [name, kind] = key.split("/", 2);
    if (kind === "staged") this.#open(name).stage(key);
  }

  /** Returns the status of each queue. */
  statuses(): QueueStatus[] {
    return [...this.queues.values()].filter((it) => it.exists).map((it) => it.status());
  }

  /** Returns a promise if jobs that were committed before a request may still be on their way. */
  #earlierWork(name: string, method: string, deadline: () => number): Promise<unknown> | undefined {
    if (unorderedRequests.includes(method)) return undefined;
    const isOwn = ({ key }: PreparedRow): boolean => groupOf(key) === name;
    const hasSenders = (): boolean => method !== "deliver" && this.#admitQueue(name).hasSenders;
    const incoming = this.#shard.incoming.beforeRequest(deadline, isOwn, hasSenders);
    const hosted = addingRequests.includes(method) ? this.queues.get(name) : undefined;
    if (!hosted?.refusedSenders.areExpected) return incoming;
    const refused = hosted.refusedSenders.letGoFirst(() => hosted.queue.room > 0, deadline() / 2);
    return Promise.all([incoming, refused]);
  }

  /** Opens the stored queues, because their delays and lost workers need no request. */
  #openAll(): void {
    const shard = this.#shard;
    try {
      for (let after = "";;) {
        const [row] = shard.scan("", after);
        if (row === undefined) return;
        const [name] = row[0].split("/", 1);
        this.#open(name).stepIn(0);
        after = `${name}/~`;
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

  #admitQueue(name: string): HostedQueue {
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
