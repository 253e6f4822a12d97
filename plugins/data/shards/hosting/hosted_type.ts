/** A session type on this node: its service, its replication log, and the shards between them. */
import type { Principal } from "@mycnet/protocols/identity";
import { type HotKey, HotKeys, idempotencyRow } from "@mycnet/protocols/sessions";
import {
  admissionKey,
  CachedClock,
  CallError,
  Deadlines,
  type HostedLog,
  type HostSessionOptions,
  type LogRoutes,
  notOwner,
  outOfTurn,
  RateLimitedLogger,
  type ReadinessProbe,
  type ReplicationLog,
  type Services,
  type SessionAdmission,
  type SessionCall,
  type SessionCallContext,
  type SubscribeInput,
} from "../../../../core/mod.ts";
import type { HostFacts } from "../requests/requests.ts";
import { listCulprits, type Suspects } from "../../../shared/calls/suspects.ts";
import { Semaphore } from "../../../shared/collections/semaphore.ts";
import type { EngineDefinition } from "../engines/engine.ts";
import { generationName } from "../../../shared/shards/log_generation.ts";
import { type Placement, placementKey, placementOf } from "../../../shared/shards/placement.ts";
import type { QueryScheduler } from "../queries/query_scheduler.ts";
import type { ShardDatabase } from "../store/database/database.ts";
import { DecryptedRows } from "../store/stored/decrypted_rows.ts";
import { encryptAll } from "../store/files/encryption.ts";
import type { RowBudget } from "../store/memory/row_budget.ts";
import { ShardCopy } from "../store/copy/shard_copy.ts";
import { TypeHistory } from "../../sessions/history/type_history.ts";
import type { OpenIndexHosts } from "../../sessions/indexes/requests.ts";
import { plaintextProblem, TypeIndexes } from "../../sessions/indexes/type_indexes.ts";
import type { TransactionDependencies } from "../transactions/shard_participant.ts";
import { type Control, controlMethod, withControlMethod } from "../transactions/wire.ts";
import { DeployCheck, type DeployCheckDependencies } from "../../sessions/schema/deploy_check.ts";
import { schemaOf } from "../../sessions/schema/host_schemas.ts";
import { type Counters, newCounters } from "../../sessions/calls/calls.ts";
import { HostedShard, type Primary, type ShardDependencies } from "./hosted_shard.ts";
import { restoreProblem } from "../term/restore_state.ts";
import type { SessionMethod, SessionType } from "../../sessions/handlers/session_type.ts";

/** Makes a host with `authorize` newer than one without, by less than any change of version. */
const authorizeStep = 2 ** -24;
const reportedHotKeys = 10;

/** The dependencies of a hosted session type. */
export interface HostedTypeDependencies extends TransactionDependencies, DeployCheckDependencies {
  readonly services: Services;
  readonly log: ReplicationLog;
  /** Returns the database. @throws `unavailable` while there is none. */
  readonly database: () => ShardDatabase;
  readonly budget: RowBudget;
  readonly suspects: Suspects;
  readonly queries: QueryScheduler;
  /** Called when a shard has changed. */
  readonly changed: (() => void) | undefined;
  readonly self: () => Principal;
  readonly isRunning: ShardDependencies["isRunning"];
  readonly openIndexHosts: OpenIndexHosts;
  /** True if the type's rows are on a disk that has a state key. */
  readonly isEncrypted: boolean;
}

/** A session type as the admin endpoint reports it. */
export interface TypeStatistics extends Readonly<Counters> {
  readonly type: string;
  readonly durability: "disk" | "memory";
  /** The number of shards of which this node is the primary. */
  readonly primaries: number;
  /** The number of sessions in the write buffer or read cache, on primaries and backups. */
  readonly sessionsInMemory: number;
  readonly unwrittenBytes: number;
  readonly subscribers: number;
  readonly hotKeys: readonly HotKey[];
}

/** Hosts a session type until disposed. */
export class HostedType implements AsyncDisposable {
  readonly indexes: TypeIndexes;
  readonly history: TypeHistory;
  /** Undefined if no schema of the application describes states that this node holds. */
  readonly schemaCheck: DeployCheck | undefined;
  readonly #type: SessionType;
  readonly #placement: Placement;
  readonly #dependencies: ShardDependencies;
  readonly #shards: (HostedShard | undefined)[] = [];
  readonly #hotKeys = new HotKeys();
  readonly #clock: CachedClock;
  readonly #routes: LogRoutes;
  readonly #served: AsyncDisposable & ReadinessProbe;
  readonly #hostLog: () => HostedLog;
  readonly #isEncrypted: boolean;
  readonly #formatWatch: Disposable;
  #hosted: HostedLog;
  #isStopping = false;

  /** @throws as `Services.serve` and `ReplicationLog.host`. */
  constructor(
    type: SessionType,
    node: HostedTypeDependencies,
    options: HostSessionOptions,
    engine: EngineDefinition | undefined,
  ) {
    const { allow, rate, authorize, maxConcurrentTimers = Infinity } = options;
    const { name, host, definition } = type;
    const { shards, partitioned, durability, ifLost } = definition.session;
    this.#type = type;
    this.#placement = placementOf(definition);
    this.#clock = new CachedClock(host);
    this.#isEncrypted = node.isEncrypted;
    this.indexes = new TypeIndexes(type, (options) => node.openIndexHosts(name, options));
    this.history = new TypeHistory(
      type,
      node.openShards,
      () => this.#shards.flatMap((it) => it?.primary?.consumers ?? []),
      () => this.#shards.flatMap((it) => it?.copy ?? []),
    );
    this.#dependencies = {
      type,
      indexes: this.indexes,
      engine,
      self: node.self,
      suspects: node.suspects,
      queries: node.queries,
      isRunning: node.isRunning,
      transactions: node.transactions,
      signal: node.signal,
      counters: newCounters(),
      log: new RateLimitedLogger(host),
      timerSlots: new Semaphore(maxConcurrentTimers),
      deadlines: new Deadlines(host),
    };
    const service = withControlMethod(definition);
    this.#served = node.services.serve(service, this.#handlers() as never, {
      allow,
      rate,
      authorize,
    });
    try {
      this.#routes = node.log.routes(name);
      const open = (shard: number, generation = 0) => this.#open(node, shard, generation);
      const log = {
        name,
        shards,
        partitioned,
        durability,
        ifLost,
        keepsEpochs: true,
        get version() {
          return (engine?.version?.() ?? type.deployVersion) + (authorize ? authorizeStep : 0);
        },
      };
      this.#hostLog = () => node.log.host(log, open);
      this.#hosted = this.#hostLog();
    } catch (error) {
      void this.#served[Symbol.asyncDispose]();
      throw error;
    }
    this.#formatWatch = this.#routes.onChange(() => this.#adoptFormat());
    this.#adoptFormat();
    const isOfRuntime = engine !== undefined || name.startsWith("mycnet.");
    const needsCheck = !isOfRuntime && node.log.hosts?.(name);
    this.schemaCheck = needsCheck ? new DeployCheck(type, node) : undefined;
  }

  /** Indexes and histories wait for an upgrade to be finalized. */
  #adoptFormat(): void {
    this.history.startIfDue();
    if (this.indexes.startIfDue()) this.#shards.forEach((it) => it?.primary?.indexes.resume());
  }

  /** Why the database cannot be written, what a restore has stopped, or why messages, timers or indexes wait. */
  get problem(): string | undefined {
    const ofPrimary = (it: Primary) =>
      restoreProblem(this.#type.name, it.term.restore) ?? it.repair.problem ?? it.outbox.problem ??
        it.indexes.builder.problem ?? this.#plaintextIndex(it);
    return this.#shards.find((it) => it?.copy.problem !== undefined)?.copy.problem ??
      this.#shards.map((it) => it?.primary && ofPrimary(it.primary)).find(Boolean) ??
      this.#parkedTimers;
  }

  /** See `Builder.warning`. */
  get indexWarning(): string | undefined {
    return this.#shards.map((it) => it?.primary?.indexes.builder.warning).find(Boolean);
  }

  /** The state key may have come after an index that the code no longer declares. */
  #plaintextIndex({ indexes }: Primary): string | undefined {
    const recorded = this.#isEncrypted ? indexes.own.catalog.active : [];
    const problem = recorded.map((it) => plaintextProblem(this.#type.name, it.spec)).find(Boolean);
    return problem && `${problem}; drop it, or declare it with plaintextOrder: true`;
  }

  get #parkedTimers(): string | undefined {
    const parked = this.#shards.flatMap((it) => it?.primary?.scheduler.losses.parked ?? []);
    if (parked.length === 0) return undefined;
    return `timers that keep killing their host are parked: ${listCulprits(parked)}; ` +
      `see \`mycnet sessions timers ${this.#type.name}\``;
  }

  /** What a restore or migration needs to know of this host. */
  get facts(): Omit<HostFacts, "freeBytes"> {
    const open = this.#shards.filter((it) => it?.primary?.term.restore.phase === "open");
    return {
      ...schemaOf(this.#type),
      hasMismatch: this.schemaCheck?.hasMismatch ?? false,
      openShards: open.length,
      declaresHistory: this.#type.definition.session.history !== undefined,
      indexes: this.indexes.declared.map((it) => it.signature),
    };
  }

  /** Returns this node's term as a shard's primary. @throws `unavailable` if it has none. */
  primaryAt(shard: number): Primary {
    const primary = this.#shards[shard]?.primary;
    if (primary?.term.isOpen) return primary;
    throw this.#notPrimary(`that node is not the primary of shard ${shard}`);
  }

  #notPrimary(message: string): CallError {
    const problem = this.#hosted.hostingProblem?.();
    return notOwner(problem === undefined ? message : `${message}, because ${problem}`, false);
  }

  /** Returns why this node or a shard cannot answer yet, or else undefined. */
  notReady(): string | undefined {
    return this.#hosted.notReady?.() ?? this.#served.notReady?.();
  }

  /** Returns the current statistics. */
  statistics(): TypeStatistics {
    const sum = (of: (shard: HostedShard) => number): number =>
      this.#shards.reduce((total, it) => total + (it === undefined ? 0 : of(it)), 0);
    return {
      type: this.#type.name,
      durability: this.#type.definition.session.durability ?? "disk",
      primaries: sum((it) => it.primary === undefined ? 0 : 1),
      sessionsInMemory: this.#dependencies.engine ? 0 : sum((it) => it.copy.countRecords()),
      unwrittenBytes: sum((it) => it.copy.dirtyBytes),
      subscribers: sum((it) => it.primary?.subscriptions.size ?? 0),
      ...this.#dependencies.counters,
      hotKeys: this.#hotKeys.top(reportedHotKeys, this.#type.host.now()),
    };
  }

  /** As {@linkcode ShardCopy.flushDeletions}, for one shard at a time. */
  async flushDeletions(): Promise<void> {
    for (const shard of this.#shards) if (!this.#isStopping) await shard?.copy.flushDeletions();
  }

  /** Closes all shards, and opens them again as after a restart. */
  async reopen(): Promise<void> {
    await this.#close();
    this.#shards.length = 0;
    if (!this.#isStopping) this.#hosted = this.#hostLog();
  }

  /** Hands the shards over first, so that callers are redirected rather than refused. */
  async [Symbol.asyncDispose](): Promise<void> {
    this.#isStopping = true;
    this.schemaCheck?.[Symbol.dispose]();
    this.#formatWatch[Symbol.dispose]();
    using _history = this.history;
    using _indexes = this.indexes;
    using _deadlines = this.#dependencies.deadlines;
    await using _served = this.#served;
    await this.#close();
  }

  async #close(): Promise<void> {
    try {
      await this.#hosted[Symbol.asyncDispose]();
    } finally {
      for (const shard of this.#shards) shard?.copy[Symbol.dispose]();
    }
  }

  async #open(
    node: HostedTypeDependencies,
    number: number,
    generation: number,
  ): Promise<HostedShard> {
    const { name, host } = this.#type;
    this.#shards[number]?.copy[Symbol.dispose](); // It is of a generation that was dropped.
    this.#shards[number] = undefined;
    const database = node.database();
    await encryptAll(database, host.log);
    const stored = new DecryptedRows(database, generationName(name, generation), number);
    if (this.#dependencies.engine === undefined) stored.expectReadsByKey();
    const copy = new ShardCopy(stored, await stored.open(), host, node.budget, node.changed);
    return this.#shards[number] = new HostedShard(this.#dependencies, copy);
  }

  #handlers(): Record<string, unknown> {
    const admission: SessionAdmission = {
      isPipelined: (method, call) => this.#isPipelined(method, call),
      mayRunAhead: (method, call) => this.#mayRunAhead(method, call),
      isNewWork: (method, call) => this.#isNewWork(method, call),
      hasResult: (method, call) => this.#hasResult(method, call),
    };
    const handlers: Record<string, unknown> = { [admissionKey]: admission };
    for (const method of this.#type.methods.values()) {
      handlers[method.name] = (input: unknown, context: SessionCallContext) =>
        this.#call(method, input, context);
    }
    if (this.#type.definition.session.events !== undefined) {
      handlers.subscribe = (input: SubscribeInput, { sessionCall }: SessionCallContext) => {
        const { subscriptions, engine } = this.#primaryFor(sessionCall);
        const { key } = sessionCall;
        return subscriptions.open(key, input?.after, engine?.followedRow(key));
      };
    }
    handlers[controlMethod] = (input: Control, context: SessionCallContext) => {
      const { term, participant } = this.#primaryOf(context.sessionCall.key);
      if (input[0] !== "move") return participant.control(input, context);
      const isNeeded = Number(input[1]) > this.#type.definition.version;
      return isNeeded && (term.primary.requestNewerHost?.() ?? false);
    };
    return handlers;
  }

  /** Returns the method of a call that runs in its caller's order, unlike reads and transactions. */
  #orderedMethod(name: string, { transaction }: SessionCall): SessionMethod | undefined {
    const method = this.#type.methods.get(name);
    return method?.readOnly || transaction !== undefined ? undefined : method;
  }

  /** Behind a handler that waits for a commit, calls had better wait at their caller. */
  #isPipelined(name: string, call: SessionCall): boolean {
    const method = this.#orderedMethod(name, call);
    if (method === undefined || this.#dependencies.engine !== undefined) return false;
    // Until a handler has run, it may turn out to be synchronous.
    return !(method.outsideEffects ?? method.isSynchronous === false);
  }

  #mayRunAhead(name: string, call: SessionCall): boolean {
    if (this.#orderedMethod(name, call) === undefined) return false;
    return this.#findPrimary(call.key)?.calls.mayRunAhead(call) ?? false;
  }

  async #hasResult(name: string, call: SessionCall): Promise<boolean> {
    if (this.#orderedMethod(name, call) === undefined || this.#dependencies.engine) return false;
    const { key, client, sequence, idempotencyKey } = call;
    const { term } = this.#primaryOf(key);
    if (term.resultOf(client, sequence) instanceof Uint8Array) return true;
    if (idempotencyKey === undefined) return false;
    const row = idempotencyRow(key, idempotencyKey);
    await term.copy.prefetch(row);
    return term.read(row) !== undefined;
  }

  /** Steps of a commit and subscriptions are not among the type's methods, and so are not new. */
  #isNewWork(name: string, { key, client, sequence, transaction }: SessionCall): boolean {
    const { engine } = this.#dependencies;
    const method = this.#type.methods.get(name);
    if (method === undefined) return false;
    const isChange = !method.readOnly || transaction !== undefined;
    if (!(engine === undefined ? isChange : engine.newWork?.includes(name))) return false;
    // A retry gets its stored result, and a call to a former owner is sent on to the next.
    const term = this.#findPrimary(key)?.term;
    return term !== undefined && term.resultOf(client, sequence) === undefined;
  }

  #call(method: SessionMethod, input: unknown, context: SessionCallContext): Promise<unknown> {
    const { key, chain, transaction } = context.sessionCall;
    const { name } = this.#type;
    const isRead = method.readOnly && transaction === undefined;
    if (!isRead && chain.length > 0 && chain.includes(`${name}/${key}`)) {
      const path = [...chain, `${name}/${key}`].join(" -> ");
      throw new CallError("too_deep", `the call returns to a session that waits for it: ${path}`, {
        remedy: chain.includes("transaction")
          ? "A transaction holds this key. Call it through tx.session, or after the transaction."
          : "Break the cycle, or make the call from a timer or with detached().",
      });
    }
    const { term, calls, reads, participant, engine } = this.#primaryFor(context.sessionCall);
    const runner = isRead ? reads : transaction === undefined ? calls : participant;
    // The term in which the call was admitted may have ended while middleware ran.
    if (!calls.isInOrder(context.sessionCall)) throw outOfTurn();
    const addsWork = engine !== undefined && this.#isNewWork(method.name, context.sessionCall);
    if (addsWork && context.priority !== "critical") term.growth.checkRoom();
    this.#hotKeys.count(key, this.#clock.now());
    if (engine !== undefined && runner !== participant) return engine.call(method, input, context);
    return runner.call(method, input, context);
  }

  /** A caller that did not know this host's version learns it from the directory, and retries. */
  #primaryFor({ key, version = 1 }: SessionCall): Primary {
    const own = this.#type.definition.version;
    if (version > own) {
      const message = `this node hosts version ${own}, but the caller has version ${version}`;
      throw notOwner(message, false);
    }
    const primary = this.#primaryOf(key);
    const { restore, needsRepair } = primary.term;
    if (restore.phase !== "open") throw notOwner(restoreProblem(this.#type.name, restore)!, false);
    if (needsRepair) throw notOwner(primary.repair.problem!, false);
    return primary;
  }

  #primaryOf(key: string): Primary {
    const primary = this.#findPrimary(key);
    if (primary !== undefined) return primary;
    throw this.#notPrimary(`this node is not the primary of ${this.#type.name}/${key}`);
  }

  #findPrimary(key: string): Primary | undefined {
    const shard = this.#routes.shardOf(placementKey(this.#placement, key));
    const primary = shard === undefined ? undefined : this.#shards[shard]?.primary;
    return primary?.term.isOpen ? primary : undefined;
  }
}
