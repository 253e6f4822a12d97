/**
 * All types whose shards a node hosts, and the features that have registered with them.
 *
 * It owns the databases that the types share, creates a `HostedType` for each type, passes requests
 * for their data to request_server.ts, and sums up their health.
 */
import type { Principal } from "@mycnet/protocols/identity";
import {
  type HealthReport,
  type Host,
  type HostSessionOptions,
  type MessageHandler,
  MycnetError,
  type ReadinessProbe,
  type SessionDefinition,
  withoutCallContext,
} from "../../../../core/mod.ts";
import { joinProblems } from "../../../shared/node/join_problems.ts";
import { parseGenerationName } from "../../../shared/shards/log_generation.ts";
import type { EngineDefinition } from "../engines/engine.ts";
import { engineCode } from "../engines/engine_runner.ts";
import type { TypeCode } from "../primary/primary.ts";
import type { ReadDirectly } from "../requests/wire.ts";
import { ShardDatabases } from "../store/mod.ts";
import type { ShardType } from "../term/shard_type.ts";
import { FeatureRegistry } from "./feature_registry.ts";
import { HostedType, type HostedTypeDependencies, type TypeStatistics } from "./hosted_type.ts";
import { dataHandler, resultsOf, type ServerDependencies } from "./request_server.ts";

/**
 * After a start, or after a type has stopped, a missing type may still return for this long, in ms.
 */
const settleMs = 20_000;

/** The dependencies of {@linkcode ShardHost}. */
export interface ShardHostDependencies
  extends Omit<HostedTypeDependencies, "store" | "features">, Omit<ServerDependencies, "hosting"> {
  readonly host: Host;
  readonly self: () => Principal;
  /** See `Settings.memoryLimitBytes`. */
  readonly memoryLimitBytes?: number | undefined;
  /** False while the node or its application starts, reloads or drains. */
  readonly isReady: () => boolean;
}

/** A hosted type. Disposal moves its shards to other hosts. */
export type Hosting = AsyncDisposable & ReadinessProbe;

/** The hosted types of one node. */
export class ShardHost implements AsyncDisposable {
  readonly store: ShardDatabases;
  readonly features: FeatureRegistry = new FeatureRegistry();
  readonly #node: ShardHostDependencies;
  readonly #hosted = new Map<HostedType, Hosting>();
  /** Answers the requests for the data of this node's shards. */
  readonly dataHandler: MessageHandler;
  /** Answers this node's own reads, which need no encoding. */
  readonly readDirectly: ReadDirectly;
  /** True while the sessions plugin reports `health` under its own name, which programs rely on. */
  isReportedBySessions = false;
  #closed = false;
  #settlesAtMs: number;

  constructor(node: ShardHostDependencies) {
    this.#node = node;
    this.#settlesAtMs = node.host.now() + settleMs;
    this.store = new ShardDatabases(node);
    const server = { ...node, hosting: this };
    this.dataHandler = dataHandler(server);
    this.readDirectly = (request, signal) => resultsOf(server, node.self(), request, signal);
  }

  /** The types that this node hosts. */
  get types(): ShardType[] {
    return Array.from(this.#hosted.keys(), (it) => it.type);
  }

  /** True if a type that the program does not host now is retired, rather than about to return. */
  get isSettled(): boolean {
    return !this.#closed && this.#node.isReady() && this.#node.host.now() >= this.#settlesAtMs;
  }

  /** Hosts a type, with the features that are registered now. @throws as `Sessions.host`. */
  host(code: TypeCode, options: HostSessionOptions = {}): Hosting {
    if (this.#closed) throw new MycnetError("closed", "the shards plugin has stopped");
    const dependencies = { ...this.#node, store: this.store, features: this.features.all };
    const hosted = withoutCallContext(() => new HostedType(code, dependencies, options));
    const stop = (): Promise<void> =>
      hosted[Symbol.asyncDispose]().finally(() => {
        this.#hosted.delete(hosted);
        this.#settlesAtMs = this.#node.host.now() + settleMs;
      });
    let stopped: Promise<void> | undefined;
    const hosting = {
      notReady: () => {
        const conversion = hosted.isInMemory ? undefined : this.store.conversionProgress;
        return conversion ?? hosted.notReady();
      },
      [Symbol.asyncDispose]: () => stopped ??= stop(),
    };
    this.#hosted.set(hosted, hosting);
    return hosting;
  }

  /** See `HostEngine`. */
  hostEngine(
    definition: SessionDefinition,
    engine: EngineDefinition,
    options: HostSessionOptions | undefined,
  ): Hosting {
    const { host, queries } = this.#node;
    return this.host(engineCode({ definition, host }, engine, queries), options);
  }

  /**
   * Stops the selected types at the same time. It waits for all, and then throws the first failure.
   */
  async stop(isStopped: (type: ShardType) => boolean = () => true): Promise<void> {
    const stopping = [...this.#hosted].filter(([{ type }]) => isStopped(type))
      .map(([, hosting]) => hosting[Symbol.asyncDispose]());
    await Promise.allSettled(stopping);
    await Promise.all(stopping);
  }

  /** Returns a type that this node hosts. */
  find(name: string): HostedType | undefined {
    return this.#hosted.keys().find((it) => it.type.name === name);
  }

  /**
   * Deletes the stored shards of a type's generations before `generation`, and of cancelled ones.
   */
  erase(type: string, generation: number, cancelled: readonly number[] = []): Promise<void> {
    return this.store.erase((name) => {
      const stored = parseGenerationName(name);
      const isOver = stored.generation < generation || cancelled.includes(stored.generation);
      return stored.log === type && isOver;
    });
  }

  /** Returns the statistics of each hosted type. */
  statistics(): TypeStatistics[] {
    return [...this.#hosted.keys()].map((it) => it.statistics());
  }

  /** See `HostedType.timerLagMs`. */
  timerLags(): { readonly type: string; readonly lagMs: number }[] {
    return Array.from(
      this.#hosted.keys(),
      (it) => ({ type: it.type.name, lagMs: it.timerLagMs() }),
    );
  }

  /** Reports the first problem, or else the warnings. */
  health(): HealthReport {
    const { whyNoDisk } = this.store;
    const ofFile = this.store.problem ?? this.store.conversionProgress;
    if (ofFile !== undefined) return { status: "degraded", reason: ofFile };
    for (const { problem, type, isInMemory } of this.#hosted.keys()) {
      if (problem !== undefined) return { status: "degraded", reason: problem };
      if (whyNoDisk === undefined || isInMemory || !this.#node.log.hosts(type.name)) continue;
      const reason = `${type.name} sessions are kept in memory and lost on restart, because ` +
        `${whyNoDisk}; run \`mycnet init\``;
      return { status: "degraded", reason };
    }
    const warnings = [...this.#hosted.keys()].flatMap((it) => it.warnings);
    const { unfinishedRewrite } = this.store;
    if (unfinishedRewrite !== undefined) warnings.unshift(unfinishedRewrite);
    const reason = joinProblems(warnings);
    return reason ? { status: "degraded", reason, allowsDeploy: true } : { status: "healthy" };
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#closed = true;
    await using store = this.store;
    store.stopShrinking();
    await this.stop();
  }
}
