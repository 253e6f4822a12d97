/**
 * Sends this node's requests to the hosts of workflows: to the shard of one run, or to all shards
 * of a workflow, whose answers it merges.
 */
import {
  type Host,
  type NodeControl,
  parseDuration,
  type ReplicationLog,
  type RunState,
  type SessionCallOptions,
  type WorkflowStatus,
} from "../../../../core/mod.ts";
import { checkRunId } from "../state/values.ts";
import { missingPlugin } from "../../../shared/node/missing_plugin.ts";
import { standaloneRefusal } from "../../../shared/node/standalone.ts";
import type { Shards } from "../../shards/contract.ts";
import { ownQuery, QueryAdmission } from "../../shards/queries/query_admission.ts";
import { EngineClient, requestMs } from "../../shards/requests/engine_client.ts";
import { AwaitedResults } from "../../../shared/node/running_work.ts";
import type { RequestAnswer, RequestInput } from "../../shards/requests/type_shards.ts";
import { anyShardKey, defaultShards, historyKeyOf, wholeShardKeyOf } from "../state/shard_keys.ts";
import { numberAt } from "./bulk_wire.ts";
import { type Requests, type RunHeader, workflowType } from "./wire.ts";

/** @throws `plugin_missing` if the node runs no shards. */
export function requireShards(provided: Shards | undefined): Shards {
  if (provided !== undefined) return provided;
  throw missingPlugin("mycnet.shards", "workflows need the mycnet.shards plugin");
}

/** Adds up counts by their names. */
export function sumCounts<K extends string>(all: readonly Record<K, number>[]): Record<K, number> {
  const sum: Record<string, number> = {};
  for (const [name, count] of all.flatMap((it) => Object.entries<number>(it))) {
    sum[name] = (sum[name] ?? 0) + count;
  }
  return sum;
}

/** The plugins that requests go through. */
export interface Providers {
  readonly shards: Shards | undefined;
  readonly logs: Iterable<ReplicationLog>;
  readonly control: Pick<NodeControl, "standalone"> | undefined;
}

/** This node's access to all workflows. */
export class Connection {
  readonly host: Host;
  /** Aborts when the plugin stops. */
  readonly signal: AbortSignal;
  /** The runs whose results or replies this node waits for, by `runLabel`. */
  readonly awaitedRuns: AwaitedResults = new AwaitedResults();
  readonly #providers: Providers;
  readonly #admission: QueryAdmission;
  readonly #clients = new Map<string, EngineClient<Requests>>();

  constructor(host: Host, providers: Providers, signal: AbortSignal) {
    this.host = host;
    this.#admission = new QueryAdmission(host);
    signal.addEventListener("abort", () => this.#admission[Symbol.dispose]());
    this.signal = signal;
    this.#providers = providers;
  }

  clientOf(workflow: string): EngineClient<Requests> {
    return this.#clients.getOrInsertComputed(workflow, () =>
      new EngineClient(
        workflowType(workflow),
        (type, key) => requireShards(this.#providers.shards).keyClient(type, key),
      ));
  }

  /** @throws `unavailable` on a standalone node that does not host a workflow. */
  checkRunnable(name: string): void {
    const { control, logs } = this.#providers;
    if (!control?.standalone || [...logs].some((it) => it.hosts(name))) return;
    throw standaloneRefusal(`no host for the workflow "${name}"`, "node.host()");
  }

  /** Sends a request about a run, again after each failover. */
  async request<K extends keyof Requests>(
    { name, id }: { readonly name: string; readonly id: string },
    request: K,
    input: RequestInput<Requests[K]>,
    options?: SessionCallOptions,
  ): Promise<RequestAnswer<Requests[K]>> {
    checkRunId(id);
    this.checkRunnable(name);
    return await this.clientOf(name).ask(id, request, input, options);
  }

  /** Returns the number of shards that a workflow is stored with. @throws as a request. */
  async shardsOf(name: string, options?: SessionCallOptions): Promise<number> {
    const known = (): number | undefined => {
      const [log] = this.#providers.logs;
      return log?.routes(name).shards;
    };
    // A request waits until this node knows the shards, or says why it does not.
    if (known() === undefined) {
      await this.request({ name, id: anyShardKey }, "status", null, options);
    }
    return known() ?? defaultShards;
  }

  async status(name: string, options?: SessionCallOptions): Promise<WorkflowStatus> {
    const all = await this.#requestAll(name, "status", null, options);
    const counts = sumCounts(all.map((it) => it.counts));
    return { name, counts, versions: sumCounts(all.map((it) => it.versions)) };
  }

  /**
   * Returns the history of each shard: an id that changes when the shard is restored or loses data.
   */
  async histories(name: string, signal: AbortSignal): Promise<(string | undefined)[]> {
    const shards = await this.shardsOf(name, { signal });
    const ids = Array.from({ length: shards }, (_, shard) => historyKeyOf(shard, shards));
    const all = await this.clientOf(name).askAll("status", null, { signal }, ids);
    return all.map((it) => it.history);
  }

  /** Returns the last number that each shard has given to a run or an index entry. */
  async bounds(name: string, options?: SessionCallOptions): Promise<number[]> {
    const all = await this.#requestAll(name, "status", null, options);
    return all.map((it) => it.bound);
  }

  /**
   * Returns a page of runs, in the order in which they entered their state or will wake.
   * @param bounds leaves out the runs that have entered the state since `bounds` returned these.
   */
  async list(
    name: string,
    query: { state: RunState; after: string; limit: number },
    options?: SessionCallOptions,
    bounds?: readonly number[],
  ): Promise<{ runs: RunHeader[]; next: string | undefined }> {
    const isContinued = bounds !== undefined || query.after !== "";
    const shardPages = await this.#requestAll(name, "list", query, options, isContinued);
    const page = shardPages.flat().sort(([a], [b]) => a < b ? -1 : 1).slice(0, query.limit);
    const selected = page.filter(([position]) => {
      if (bounds === undefined) return true;
      // A position ends with a number from its shard's counter, which is the shard modulo their
      // count.
      const number = numberAt(position);
      const shard = number % bounds.length;
      return number <= bounds[shard];
    });
    // Only a full page has a next one.
    const [next] = page[query.limit - 1] ?? [];
    return { runs: selected.map(([, run]) => run), next };
  }

  /**
   * Asks every shard, and returns the answers in the order of the shards.
   * @param isContinued see `ownQuery`.
   */
  async #requestAll<K extends "status" | "list">(
    name: string,
    request: K,
    input: RequestInput<Requests[K]>,
    options: SessionCallOptions | undefined,
    isContinued = false,
  ): Promise<RequestAnswer<Requests[K]>[]> {
    const shards = await this.shardsOf(name, options);
    const ids = Array.from({ length: shards }, (_, shard) => wholeShardKeyOf(shard, shards));
    const timeoutMs = parseDuration(options?.timeout ?? requestMs);
    const query = ownQuery(`listings of ${name}`, timeoutMs, options?.signal, isContinued);
    return await this.#admission.run(
      query,
      ({ leftMs }) =>
        this.clientOf(name).askAll(request, input, { ...options, timeout: leftMs }, ids),
    );
  }
}
