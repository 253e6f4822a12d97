/** All session types that a node hosts, and the databases that they share. */
import type { Principal } from "@mycnet/protocols/identity";
import {
  type Databases,
  type HealthReport,
  type Holding,
  type Host,
  type HostSessionOptions,
  isSessionType,
  MycnetError,
  type ReadinessProbe,
  type ReplicationLog,
  type Services,
  type SessionDefinition,
  type Store,
  withoutCallContext,
} from "../../../../core/mod.ts";
import type { Suspects } from "../../../shared/calls/suspects.ts";
import { baseFormat } from "../../../shared/node/cluster_format.ts";
import type { EngineDefinition } from "../engines/engine.ts";
import { parseGenerationName } from "../../../shared/shards/log_generation.ts";
import type { OutboxReceiver } from "../outbox/receiver.ts";
import type { QueryScheduler } from "../queries/query_scheduler.ts";
import { isNearReserve } from "../../../shared/storage/disk_reserve.ts";
import { compact } from "../store/files/compaction.ts";
import { fileName, openInMemory, type ShardDatabase } from "../store/database/database.ts";
import { DiskFile } from "../store/files/disk_file.ts";
import { encryptAll } from "../store/files/encryption.ts";
import { MemoryFile } from "../store/files/memory_file.ts";
import { Shrinker } from "../store/files/shrinker.ts";
import { StoredRows } from "../store/stored/stored_rows.ts";
import { RowBudget } from "../store/memory/row_budget.ts";
import { HistoryDiskUse } from "../../sessions/history/disk_use.ts";
import { joinProblems } from "../../sessions/history/problems.ts";
import type { TypeHistory } from "../../sessions/history/type_history.ts";
import type { OpenIndexHosts } from "../../sessions/indexes/requests.ts";
import { checkEncryptable } from "../../sessions/indexes/type_indexes.ts";
import type { TransactionDependencies } from "../transactions/shard_participant.ts";
import type { DeployCheckDependencies } from "../../sessions/schema/deploy_check.ts";
import { transactionHandlers } from "../engines/engine_runner.ts";
import { HostedType, type TypeStatistics } from "./hosted_type.ts";
import { type AnyHandlers, SessionType } from "../../sessions/handlers/session_type.ts";

/** How long a program gets to host a type, after it has started or stopped hosting one, in ms. */
const settleMs = 20_000;

/** The dependencies of {@linkcode SessionHost}. */
export interface SessionHostDependencies extends TransactionDependencies, DeployCheckDependencies {
  readonly host: Host;
  readonly services: Services;
  readonly log: ReplicationLog;
  readonly databases: Databases;
  readonly stores: Iterable<Store>;
  readonly receivers: Iterable<OutboxReceiver>;
  readonly suspects: Suspects;
  readonly queries: QueryScheduler;
  /** See `Settings.memoryLimitBytes`. */
  readonly memoryLimitBytes?: number | undefined;
  readonly self: () => Principal;
  /** Checks whether a backup or restore is still running. */
  readonly isRunning: (run: number) => Promise<boolean>;
  readonly openIndexHosts: OpenIndexHosts;
  /** False while the node or its application starts, reloads or drains. */
  readonly isReady: () => boolean;
}

/** Hosts session types. It opens no database until the first one is hosted. */
export class SessionHost implements AsyncDisposable {
  readonly historyDisk: HistoryDiskUse;
  readonly #node: SessionHostDependencies;
  readonly #hosted = new Map<HostedType, { readonly type: SessionType } & AsyncDisposable>();
  readonly #budget: RowBudget;
  readonly #shrinker: Shrinker;
  /** The database of each memory-only type. */
  readonly #memoryFiles = new Map<HostedType, MemoryFile>();
  /** Apart from the other, so that changes in memory do not keep the disk from counting as idle. */
  readonly #memoryShrinker: Shrinker;
  /** The database of durable types, and its stand-in on a node that has no folder. */
  #file: DiskFile | undefined;
  #standIn: { readonly database: ShardDatabase; readonly reason: string } | undefined;
  #closed = false;
  #settlesAtMs: number;

  constructor(node: SessionHostDependencies) {
    this.#node = node;
    this.#settlesAtMs = node.host.now() + settleMs;
    const { host, stores, databases: disk } = node;
    this.historyDisk = new HistoryDiskUse({ host, stores, disk, histories: () => this.histories });
    this.#budget = RowBudget.within(node.memoryLimitBytes);
    this.#shrinker = new Shrinker(node.host, (isIdle) => this.#shrink(isIdle));
    this.#memoryShrinker = new Shrinker(node.host, (isIdle) => this.#shrinkMemory(isIdle));
  }

  /** The size of `sessions.db` and its write-ahead log in bytes, or 0 if it is not open. */
  get diskBytes(): number {
    return this.#file?.bytes ?? 0;
  }

  /** True if this node hosts any type. */
  get isHosting(): boolean {
    return this.#hosted.size > 0;
  }

  /** True if a type that the program does not host now is retired, rather than about to return. */
  get isSettled(): boolean {
    return !this.#closed && this.#node.isReady() && this.#node.host.now() >= this.#settlesAtMs;
  }

  /** The histories of the hosted types. */
  get histories(): TypeHistory[] {
    return Array.from(this.#hosted.keys(), (it) => it.history);
  }

  /** The schema checks that a rolling restart waits for. */
  get pendingChecks(): Holding[] {
    return [...this.#hosted.keys()].flatMap((it) => it.schemaCheck?.holding ?? []);
  }

  /** The size of the sessions in in-memory databases, in bytes. */
  get memoryBytes(): number {
    return this.#inMemory.reduce((sum, it) => sum + it.liveBytes, 0);
  }

  /** The number of shards that the conversion of `sessions.db` has still to do. */
  get shardsToConvert(): number {
    return this.#file?.conversion?.shardsLeft ?? 0;
  }

  /** See `Sessions.host`. */
  host(
    definition: SessionDefinition,
    handlers: AnyHandlers,
    options: HostSessionOptions = {},
    engine?: EngineDefinition,
  ): AsyncDisposable & ReadinessProbe {
    if (this.#closed) throw new MycnetError("closed", "the sessions plugin has stopped");
    if (!isSessionType(definition)) {
      throw new MycnetError("invalid_argument", "host: expected a definition from defineSession");
    }
    const format = (): number => this.#node.log.routes(definition.name).format ?? Infinity;
    const type = new SessionType(
      definition,
      handlers,
      this.#node.host,
      format,
      this.#node.receivers,
    );
    const isInMemory = definition.session.durability === "memory";
    const isEncrypted = !isInMemory && this.#node.databases.sealer !== undefined;
    if (isEncrypted) checkEncryptable(type);
    const own = isInMemory ? new MemoryFile(this.#budget.bytes, () => hosted.reopen()) : undefined;
    let hosted: HostedType;
    try {
      const database = own ? () => own.current() : this.#openDurable();
      const changed = own || this.#standIn ? this.#memoryShrinker.changed : this.#changed;
      const dependencies = { ...this.#node, database, changed, budget: this.#budget, isEncrypted };
      hosted = withoutCallContext(() => new HostedType(type, dependencies, options, engine));
    } catch (error) {
      void own?.[Symbol.asyncDispose]();
      throw error;
    }
    if (own !== undefined) this.#memoryFiles.set(hosted, own);
    else if (definition.session.history !== undefined) this.historyDisk.start();
    const stop = async (): Promise<void> => {
      await using _database = own;
      this.#memoryFiles.delete(hosted);
      await hosted[Symbol.asyncDispose]().finally(() => {
        this.#hosted.delete(hosted);
        this.#settlesAtMs = this.#node.host.now() + settleMs;
      });
    };
    let stopped: Promise<void> | undefined;
    const dispose = (): Promise<void> => stopped ??= stop();
    this.#hosted.set(hosted, { type, [Symbol.asyncDispose]: dispose });
    return { notReady: () => hosted.notReady(), [Symbol.asyncDispose]: dispose };
  }

  /** See `HostEngine`. */
  hostEngine(
    type: SessionDefinition,
    engine: EngineDefinition,
    options: HostSessionOptions | undefined,
  ): AsyncDisposable & ReadinessProbe {
    return this.host(type, transactionHandlers(type, engine), options, engine);
  }

  /** Returns a type that this node hosts. */
  find(name: string): HostedType | undefined {
    return this.#hosted.entries().find(([, { type }]) => type.name === name)?.[0];
  }

  /** Deletes the stored shards of a type's generations before `generation`. */
  async erase(type: string, generation: number): Promise<void> {
    const { host, databases } = this.#node;
    if (!(this.#file ?? this.#standIn) && !databases.exists(fileName)) return;
    const database = this.#openDurable()();
    await encryptAll(database, host.log); // It would write rows back.
    for (const rows of StoredRows.allOf(database)) {
      const stored = parseGenerationName(rows.name.type);
      if (stored.log !== type || !(stored.generation < generation)) continue;
      await rows.erase();
      this.#shrinker.changed();
    }
  }

  /** Returns the statistics of each hosted type. */
  statistics(): TypeStatistics[] {
    return [...this.#hosted.keys()].map((it) => it.statistics());
  }

  /** Reports states that do not match a changed schema, and the first other problem. */
  health(): HealthReport {
    const report = this.#withHistorySize(this.#storageHealth());
    const mismatch = this.#hosted.keys().map((it) => it.schemaCheck?.problem).find(Boolean);
    if (mismatch === undefined) return report;
    const reason = report.reason === undefined ? mismatch : `${mismatch}; ${report.reason}`;
    return { status: "degraded", reason, blocksDeploy: true };
  }

  /** A history may be the cause of a disk's problem, so both are reported. */
  #withHistorySize(report: HealthReport): HealthReport {
    const { warning } = this.historyDisk;
    if (warning === undefined) return report;
    if (report.reason !== undefined) return { ...report, reason: `${report.reason}; ${warning}` };
    return { status: "degraded", reason: warning, allowsDeploy: true };
  }

  /** Reports durable sessions that have no disk, or whose disk cannot be written. */
  #storageHealth(): HealthReport {
    const unavailable = this.#standIn?.reason;
    const ofFile = this.#file?.problem ?? this.#file?.conversion?.problem;
    if (ofFile !== undefined) return { status: "degraded", reason: ofFile };
    for (const [{ problem }, { type }] of this.#hosted) {
      if (problem !== undefined) return { status: "degraded", reason: problem };
      if (unavailable === undefined || type.definition.session.durability === "memory") continue;
      const reason = `${type.name} sessions are kept in memory and lost on restart, because ` +
        `${unavailable}; run \`mycnet init\``;
      return { status: "degraded", reason };
    }
    const warnings = this.#hosted.keys().flatMap((it) => [it.indexWarning, it.history.warning]);
    const reason = joinProblems([...warnings].filter((it) => it !== undefined));
    return reason ? { status: "degraded", reason, allowsDeploy: true } : { status: "healthy" };
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#closed = true;
    this.#shrinker[Symbol.dispose]();
    this.#memoryShrinker[Symbol.dispose]();
    await using _historyDisk = this.historyDisk;
    await using _database = this.#file ?? this.#standIn?.database;
    const stopping = [...this.#hosted.values()].map((it) => it[Symbol.asyncDispose]());
    await Promise.allSettled(stopping);
    await Promise.all(stopping);
  }

  #openDurable(): () => ShardDatabase {
    const { host, databases } = this.#node;
    const reason = this.#file ? undefined : this.#standIn?.reason ?? databases.unavailable;
    if (reason !== undefined) {
      const { database } = this.#standIn ??= { database: openInMemory(this.#budget.bytes), reason };
      return () => database;
    }
    const file = this.#file ??= new DiskFile({
      host,
      databases,
      cacheBytes: this.#budget.bytes,
      format: () => this.#format,
      converted: this.#shrinker.changed,
      release: () => this.#reopen(),
    });
    this.#shrinker.changed(); // An earlier process may have left free space.
    return () => file.current();
  }

  readonly #changed = (): void => {
    this.#shrinker.changed();
    this.#file?.conversion?.startIfDue();
  };

  /** The cluster's format, as far as the hosted types know it. */
  get #format(): number {
    const [first] = this.#hosted.values();
    return first?.type.format() ?? baseFormat;
  }

  get #durable(): HostedType[] {
    return [...this.#hosted]
      .filter(([, { type }]) => type.definition.session.durability !== "memory")
      .map(([hosted]) => hosted);
  }

  #reopen(): Promise<unknown> {
    return Promise.allSettled(this.#durable.map((it) => it.reopen()));
  }

  async #shrink(isIdle: boolean): Promise<void> {
    // A repair writes a compact file anyway.
    if (this.#file === undefined || this.#file.problem !== undefined) return;
    const database = this.#file.current();
    await encryptAll(database, this.#node.host.log); // It needs the file to itself.
    for (const hosted of this.#durable) await hosted.flushDeletions();
    try {
      const isThorough = isIdle || isNearReserve(this.#node.databases);
      const hasMore = await compact(database, this.#node.host, isThorough);
      if (hasMore && isIdle) this.#shrinker.changed();
    } finally {
      await database.shrink(isIdle); // On a full disk, this may make room for the merges.
    }
  }

  async #shrinkMemory(isIdle: boolean): Promise<void> {
    if (this.#standIn !== undefined) {
      await this.#release(this.#standIn.database, this.#durable, isIdle);
    }
    for (const [hosted, file] of this.#memoryFiles) {
      await this.#release(file.current(), [hosted], isIdle);
    }
  }

  /** Frees the memory of deleted sessions. */
  async #release(
    database: ShardDatabase,
    types: readonly HostedType[],
    isIdle: boolean,
  ): Promise<void> {
    for (const hosted of types) await hosted.flushDeletions();
    const hasMore = await compact(database, this.#node.host, isIdle);
    if (hasMore && isIdle) this.#memoryShrinker.changed();
    while (this.#inMemory.includes(database) && database.releasePages()) {
      await this.#node.host.sleep(1);
    }
  }

  /** The open in-memory databases. */
  get #inMemory(): ShardDatabase[] {
    if (this.#closed) return [];
    const databases = Array.from(this.#memoryFiles.values(), (it) => it.current());
    return this.#standIn === undefined ? databases : [...databases, this.#standIn.database];
  }
}
