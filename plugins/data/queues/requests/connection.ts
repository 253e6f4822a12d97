/**
 * Sends this node's requests to the primaries of queues.
 *
 * A cluster without queues should not pay for their shards. So the full nodes host those only once
 * a _marker_ exists in the coordination store, and the first request of a node _enables_ the queues
 * by storing that marker.
 */
import {
  abortedError,
  anySignal,
  backOff,
  CallError,
  type Coordination,
  Deadlines,
  hasTrait,
  type Host,
  type LiveList,
  orAborted,
  parseDuration,
  type QueueStatus,
  raceTimeout,
  type SessionCallOptions,
  textOf,
  withoutCallContext,
} from "../../../../core/mod.ts";
import { formatTraceparent, Tracing } from "../../../shared/calls/tracing.ts";
import { missingPlugin } from "../../../shared/node/missing_plugin.ts";
import { queuesEnabled } from "../../../shared/shards/internal_types.ts";
import type { Shards } from "../../shards/contract.ts";
import { AwaitedResults } from "../../../shared/node/running_work.ts";
import { EngineClient, requestMs } from "../../shards/requests/engine_client.ts";
import type { RequestAnswer, RequestInput } from "../../shards/requests/type_shards.ts";
import { labelRequest, queuesType, type Requests } from "./wire.ts";

const enableRetries = { initial: 50, cap: 1000, least: 0.5 };

/** The plugins that requests go through. A reload may replace them while jobs run. */
export interface Providers {
  readonly shards: LiveList<Shards>;
  readonly engines: LiveList<Coordination>;
}

/** This node's access to all queues. */
export class Connection implements Disposable {
  readonly host: Host;
  /** Aborts when the plugin stops. */
  readonly signal: AbortSignal;
  readonly tracing: Tracing = new Tracing();
  readonly deadlines: Deadlines;
  /** The queues of the jobs whose results this node waits for. */
  readonly awaitedQueues: AwaitedResults = new AwaitedResults();
  readonly #providers: Providers;
  /** The work that a drain waits for. */
  readonly #unfinished = new Set<Promise<void>>();
  #isDraining = false;
  /** True once the full nodes are known to host the queues. */
  #isEnabled = false;
  /** The attempt to store the marker that is in flight. Concurrent requests share it. */
  #enabling: Promise<void> | undefined;
  #engineClient: EngineClient<Requests> | undefined;

  constructor(host: Host, providers: Providers, signal: AbortSignal) {
    this.host = host;
    this.signal = signal;
    this.deadlines = new Deadlines(host);
    this.#providers = providers;
  }

  /** The `traceparent` of the running code, if it has one. */
  get trace(): string | undefined {
    const context = this.tracing.outgoing();
    return context && formatTraceparent(context);
  }

  /**
   * Sends a request, and repeats it after each failover. One request may serve many callers, so it
   * inherits no deadline or metadata from the running call.
   */
  async request<K extends keyof Requests>(
    queue: string,
    request: K,
    input: RequestInput<Requests[K]>,
    options: SessionCallOptions = {},
  ): Promise<RequestAnswer<Requests[K]>> {
    if (!this.#isEnabled) {
      options = await this.#enableInTime(labelRequest(queue, request, input), options);
    }
    return await withoutCallContext(() => this.#client.ask(queue, request, input, options));
  }

  /** Returns the notices of a job's changes. Call it after a request, which starts the shards. */
  changes(queue: string, id: string, signal: AbortSignal): AsyncIterable<unknown> {
    return withoutCallContext(() => this.#client.changes(queue, { id }, signal));
  }

  /** Returns all queues, without starting their shards if there are none. */
  async queues(options: SessionCallOptions): Promise<QueueStatus[]> {
    if (!this.#isEnabled) {
      if (!await this.#hasMarker()) return [];
      this.#isEnabled = true;
    }
    const all = await withoutCallContext(() => this.#client.askAll("queues", null, options));
    return all.flat().sort((a, b) => a.name < b.name ? -1 : 1);
  }

  /** Makes a drain wait for this promise, which must not reject. */
  finishBeforeStop(work: Promise<void>): void {
    this.#unfinished.add(work);
    work.then(() => this.#unfinished.delete(work));
  }

  /** True while adds are in flight. */
  get isAdding(): boolean {
    return this.#unfinished.size > 0;
  }

  /** Waits for the adds in flight, for at most `limitMs`. */
  async drain(limitMs: number): Promise<void> {
    this.#isDraining = true;
    if (this.#unfinished.size === 0) return;
    const finished = async (): Promise<void> => {
      while (this.#unfinished.size > 0) await Promise.all(this.#unfinished);
    };
    await raceTimeout(this.host, limitMs, finished(), () => {});
  }

  [Symbol.dispose](): void {
    this.deadlines[Symbol.dispose]();
  }

  /** Makes the full nodes host the queues' shards. @throws the coordination engine's errors. */
  async enable(): Promise<void> {
    if (this.#isEnabled) return;
    this.#enabling ??= withoutCallContext(() => this.#storeMarker())
      .finally(() => {
        this.#enabling = undefined;
      });
    await this.#enabling;
  }

  async #storeMarker(): Promise<void> {
    if (!await this.#hasMarker()) {
      await this.#coordination.commit({ then: [{ ...queuesEnabled, value: new Uint8Array() }] });
    }
    this.#isEnabled = true;
  }

  /** Tries `enable` until a request's timeout. Returns its options with the time that is left. */
  async #enableInTime(label: string, options: SessionCallOptions): Promise<SessionCallOptions> {
    const { host } = this;
    const timeoutMs = parseDuration(options.timeout ?? requestMs);
    const untilMs = host.now() + timeoutMs;
    const timedOut = new AbortController();
    using _timer = host.after(timeoutMs, () => timedOut.abort());
    const signal = anySignal(timedOut.signal, options.signal, this.signal);
    let problem = "the coordination store does not answer";
    for (let failures = 0; !signal.aborted; failures++) {
      try {
        await orAborted(this.enable(), signal);
        return { ...options, timeout: Math.max(1, Math.ceil(untilMs - host.now())) };
      } catch (error) {
        if (signal.aborted) break;
        if (hasTrait(error, "needsOperator", "plugin_missing", "closed")) throw error;
        problem = textOf(error);
        await backOff(host, enableRetries, failures, signal);
      }
    }
    if (options.signal?.aborted) throw abortedError(options.signal);
    if (this.signal.aborted) throw stopping();
    throw new CallError(
      "deadline_exceeded",
      `${label} timed out after ${timeoutMs} ms: ${problem}`,
      {
        remedy: "Nothing was changed. Check that a majority of the full nodes is running.",
      },
    );
  }

  get #client(): EngineClient<Requests> {
    this.#engineClient ??= new EngineClient(
      queuesType(),
      (type, key) =>
        this.#requireProvider(this.#providers.shards, "mycnet.shards").keyClient(type, key),
    );
    return this.#engineClient;
  }

  get #coordination(): Coordination {
    return this.#requireProvider(this.#providers.engines, "raft");
  }

  async #hasMarker(): Promise<boolean> {
    return (await this.#coordination.read(queuesEnabled.table)).entries.length > 0;
  }

  /** Returns the running provider of a capability. @throws `closed`, `plugin_missing`. */
  #requireProvider<T>([provider]: LiveList<T>, name: string): T {
    if (provider !== undefined) return provider;
    // During a drain, the provider has more likely stopped than never run.
    if (this.#isDraining) throw stopping();
    throw missingPlugin(
      name,
      `queues need the ${name} plugin, or one in its place`,
    );
  }
}

function stopping(): CallError {
  return new CallError("closed", "this node is stopping or reloading");
}
