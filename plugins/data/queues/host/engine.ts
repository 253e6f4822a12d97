/** The queues of one shard, on its primary. */
import type { Principal } from "@mycnet/protocols/identity";
import type { ActionDetails } from "@mycnet/protocols/policy";
import {
  CallError,
  type Host,
  type Peers,
  type Policy,
  policyChanged,
  type QueueStatus,
  serviceName,
  type SessionCallContext,
} from "../../../../core/mod.ts";
import { operations, queueFull } from "../requests/wire.ts";
import {
  type EngineShard,
  isQuery,
  type ShardEngine,
  type StagedContext,
} from "../../shards/engines/engine.ts";
import type { HeldCalls } from "../../shards/engines/held_calls.ts";
import type { JobBatch } from "../../shared/jobs.ts";
import type { OutcomeRequest } from "../../shared/watched_jobs.ts";
import { HostedQueue } from "./hosted_queue.ts";
import type { JobCounts } from "./job_counts.ts";
import { prefetchFor } from "./prefetch.ts";
import { requests } from "./requests.ts";

const maxQueues = 500;
const retryMs = 1000;
/** The requests that need the permission to work on the queue. */
const workerRequests: readonly string[] = ["sync", "retry", "pause", "delete", "bulk", "destroy"];
/** The requests that wait for their answer, and may lose their permission meanwhile. */
const heldRequests: readonly string[] = ["sync", "wait", "outcomes"];
/** The requests that must see the jobs of every transaction that was answered before. */
const reads: readonly string[] = ["get", "list", "status"];

const remedies = {
  call: "Add the caller to the queue's entry in plugins.policy.callers of the full nodes. A " +
    "confined node also needs `call` in their plugins.policy.allow.",
  host: "Allow it with `host` in plugins.policy.allow of the full nodes.",
  work: "Running and managing a queue's jobs needs `work` for its name in plugins.policy.allow " +
    "of the full nodes. Or use `mycnet queues`.",
  read: 'Use `mycnet queues list`, or give a worker read: ["sessions"] in plugins.policy.allow.',
};

/** The dependencies of {@linkcode QueueEngine}. */
export interface EngineDependencies {
  readonly host: Host;
  readonly held: HeldCalls;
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
      const details = { method: "status" };
      return this.statuses().filter((it) => !this.#refusal(caller, "call", it.name, details));
    }
    if (!Object.hasOwn(requests, method)) {
      throw new CallError("invalid_argument", `${method} needs a transaction`);
    }
    const watcher = method === "outcomes" ? (input as OutcomeRequest).type : undefined;
    this.#authorize(caller, method, key, watcher);
    if (method === "pause" && input === false && this.#shard.isPaused) {
      const remedy = "Run `mycnet restore --unpause` first.";
      throw new CallError("conflict", "all queues are paused by a restore", { remedy });
    }
    if (reads.includes(method)) await this.#shard.settled();
    const answer = (): unknown =>
      requests[method as keyof typeof requests](this.#admitQueue(key), input as never, context);
    const { policy } = this.#dependencies;
    const { revision } = policy;
    const result = isQuery(method, input)
      ? await this.#shard.query(`listings of ${key}`, context, answer)
      : await answer();
    const mayBeWithdrawn = policy.revision !== revision && heldRequests.includes(method);
    if (mayBeWithdrawn) this.#authorize(caller, method, key, watcher);
    return result;
  }

  prefetch(method: string, input: unknown, name: string): Promise<unknown> | undefined {
    const hosted = this.queues.get(name);
    return hosted && prefetchFor(hosted, method, input);
  }

  /** Checks a transaction's call. */
  admit({ method, caller, key }: StageContext): void {
    const [, name] = /^([^/]+)\/staged\/[\w.-]+$/.exec(key) ?? [];
    if (method !== "stage" || !name) {
      throw new CallError("invalid_argument", "use tx.queue to add jobs");
    }
    this.#authorize(caller, method, name);
    if (this.#admitQueue(name).queue.room <= 0) throw queueFull(name);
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

  /** @param watcher the type whose outcomes the caller asks for. */
  #authorize(caller: Principal, method: string, name: string, watcher?: string): void {
    const { policy } = this.#dependencies;
    if (!serviceName.test(name)) {
      throw new CallError("invalid_argument", `${JSON.stringify(name)} is no queue's name`);
    }
    const details = { method: operations[method] ?? method, sessionType: name };
    const check = (act: keyof typeof remedies, what: string): void => {
      const reason = this.#refusal(caller, act, what, details);
      if (reason === undefined) return;
      policy.refused(caller, act, what, reason);
      throw new CallError("permission_denied", reason, { remedy: remedies[act] });
    };
    if (method !== "sync") check("call", name);
    if (workerRequests.includes(method)) check("work", name);
    if (method === "list") check("read", "sessions");
    if (watcher !== undefined) check("host", watcher);
  }

  /** Full nodes always may, or else the answer would depend on which of them is the primary. */
  #refusal(
    caller: Principal,
    act: keyof typeof remedies,
    what: string,
    details?: ActionDetails,
  ): string | undefined {
    if (caller.type === "sclerotia") return undefined;
    return this.#dependencies.policy.refusal(caller, act, what, details);
  }

  /** Gives the jobs of workers that have lost their permission to others. */
  #dismissWorkers(): void {
    for (const { name, workers } of this.queues.values()) {
      for (const node of workers.nodes) {
        const peer = this.#dependencies.peers.link(node)?.peer;
        if (peer === undefined || !this.#refusal(peer, "work", name)) continue;
        workers.lose(node, Infinity, "the policy no longer lets the worker run these jobs");
      }
    }
  }
}
