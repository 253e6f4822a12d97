/** The life of a log on a node that hosts it: opening, registering, placement steps and handover. */
import {
  answersShardProbe,
  HoldDown,
  type HostState,
  type PlacementView,
  rankHosts,
  rankHostsEvenly,
  type ShardHost,
  type ShardMessage,
  type ShardRecord,
} from "@mycnet/protocols/replication";
import { textOf } from "@mycnet/protocols/text";
import type {
  HostedLog,
  ShardPrimary,
  ShardState,
} from "../../../core/contracts/replication_log.ts";
import { codeOf, MycnetError, partsOf } from "../../../core/kernel/errors.ts";
import { errorFields, type Host, raceTimeout } from "../../../core/kernel/host.ts";
import { withoutCallContext } from "../../../core/kit/call_context.ts";
import { RateLimitedLogger } from "../../../core/kit/rate_limited_logger.ts";
import { Condition } from "../../../core/kit/timeout.ts";
import { isOutdated } from "../../shared/node/cluster_format.ts";
import { currentRelease } from "../../shared/node/release.ts";
import type { Channel } from "./channel.ts";
import { type LogConfig, sharedFormat } from "./config.ts";
import { answerDrop } from "./drop_answer.ts";
import type { EntryBudgets } from "./entry_budget.ts";
import type { Flusher } from "./flusher.ts";
import type { HostMonitor } from "./host_monitor.ts";
import { latestGeneration } from "./journal/files.ts";
import type { OwnState } from "./own_status.ts";
import type { CompleteDefinition, PlacementContext } from "./placement_context.ts";
import { ShardPlacer } from "./placer.ts";
import type { LogRecords } from "./records.ts";
import { type LogStorage, Replicator } from "./replicator.ts";
import type { Shard } from "./shard.ts";
import { stalledAfterMs } from "./shard_health.ts";
import { unplaced } from "./status.ts";

/** How long a node that stops waits for its shards to move, unless work delays them, in ms. */
const stopMs = 3000;
/** How long work may delay the end of hosting, in ms. It is the default drain timeout. */
const closeMs = 5000;
/** The end of a drain's time, which is kept for the handover, in ms. */
const handOverMs = 250;
/** How long a node that leaves waits for the shards to drop its copies, in ms. */
const unregisterMs = 1000;
/** How long the removal of its registration may take, in ms. It has to outlast a Raft election. */
const removalMs = 5000;
/** The pause before a disk that was not available is opened again, in ms. */
const reopenMs = 1000;
/** Even a shard at rest gets a step once in so many ticks. */
const fullPlanTicks = 2000;
/** A log that sleeps gets one in so many ticks, which is enough to keep the other hosts monitored. */
const sleepTicks = 10;
/** Hosts with many logs register them at different times. A new log waits so long for each five, in ms. */
const registerMs = 300;
const maxRegisterMs = 3000;

/** The dependencies of {@linkcode LogHost}. */
export interface LogHostDependencies {
  readonly host: Host;
  readonly self: ShardHost;
  readonly config: LogConfig;
  readonly definition: CompleteDefinition;
  readonly open: (shard: number, generation: number) => ShardState | Promise<ShardState>;
  /** Undefined for a memory-only log. */
  readonly storage: LogStorage | undefined;
  readonly records: LogRecords;
  readonly channel: Channel;
  readonly flusher: Flusher;
  readonly budgets: EntryBudgets;
  readonly monitor: HostMonitor;
  /** See `PlacementContext.handoverWorkMs`. */
  readonly handoverWorkMs: () => number | undefined;
  /** True once this node stops in order to leave the cluster. */
  readonly isLeavingCluster: () => boolean;
  /** Returns the number of logs that this node hosts. */
  readonly hostedLogs: () => number;
  /** Returns the number of their shards. */
  readonly hostedShards: () => number;
  /** Returns the generation to open, given the latest of which this node has a journal. */
  readonly chooseGeneration: (stored: number) => number;
  /** Called once the log is closed. It closes by itself if the records name another generation. */
  readonly closed: () => void;
}

/** One log that this node hosts. */
export class LogHost implements HostedLog, PlacementContext {
  readonly host: Host;
  readonly definition: CompleteDefinition;
  readonly records: LogRecords;
  readonly replicator: Replicator;
  readonly signal: AbortSignal;
  readonly placers: readonly ShardPlacer[];
  moveByMs: number | undefined;
  /** The generation of this node's copies, once it is chosen. */
  generation: number | undefined;
  /** The state that the other hosts are told. */
  announced: OwnState | undefined;
  readonly #dependencies: LogHostDependencies;
  readonly #log: RateLimitedLogger;
  readonly #stopped = new AbortController();
  readonly #planned = new Condition();
  readonly #holdDown = new HoldDown();
  readonly #following: Disposable;
  readonly #opening: Promise<void>;
  readonly #createdMs: number;
  #ranked: { readonly inputs: readonly unknown[]; readonly byShard: ShardHost[][] } | undefined;
  #isOpen = false;
  #openProblem: string | undefined;
  /** True if the records had another definition when they last changed. Each batch asks. */
  #isMismatched = false;
  #intent: OwnState = "up";
  #isPlanDue = false;
  /** The record of each shard at its last step. A shard without an entry needs a step. */
  readonly #stepped = new Map<number, ShardRecord | undefined>();
  /** The inputs that all steps share, as of the last plan. */
  #planInputs: readonly unknown[] = [];
  /** The hosts that the placers know. Records arrive at least a turn before their plan. */
  #plannedHosts: readonly ShardHost[] | undefined;
  /** The state of each host that the steps have used, since all shards last had one. */
  readonly #usedStates = new Map<string, HostState | "several">();
  #ticks = 0;
  /** True if the last tick left nothing to do, and nothing has asked for a step since. */
  #isAtRest = false;
  #hasLeft = false;
  #isRegistering = false;
  #isAnsweringDrop = false;
  #closing: Promise<void> | undefined;

  constructor(dependencies: LogHostDependencies) {
    this.#dependencies = dependencies;
    const { host, definition, records, storage, channel, flusher } = dependencies;
    this.host = host;
    this.definition = definition;
    this.records = records;
    this.signal = this.#stopped.signal;
    this.#log = new RateLimitedLogger(host);
    this.#createdMs = host.now();
    const { name, shards } = definition;
    const planLater = (shard?: Shard) => this.planLater(shard);
    const self = dependencies.self.node;
    const canSend = (node: string) => channel.canSend(node) && !this.#isOutdated(node);
    this.replicator = new Replicator({
      host,
      self,
      name,
      shards,
      storage,
      channel,
      flusher,
      budgets: dependencies.budgets,
      canSend,
      takesSharedFormat: (node) =>
        Math.min(records.format, this.releaseOf(node) ?? 0) >= sharedFormat,
      planLater,
      requestNewerHost: (shard) => this.placers[shard.number].requestNewerHost(),
    });
    this.placers = this.replicator.shards.map((shard) => new ShardPlacer(this, shard));
    this.#following = records.onChange(() => {
      this.#isMismatched = this.#mismatch !== undefined;
      this.#reviewDrop();
      this.#schedulePlan();
    });
    records.watchAsWriter(this.signal);
    if (!definition.keepsEpochs) records.watchEpochFloor(this.signal, () => this.planLater());
    this.#opening = this.#open();
  }

  /** Why this node cannot host the log for now, if it cannot. */
  get problem(): string | undefined {
    const { format } = this.records;
    if (format > currentRelease) {
      return `the cluster is finalized at release ${format}; upgrade this node`;
    }
    return this.#openProblem ?? this.#mismatch ?? this.replicator.problem;
  }

  /** True if the log was created with another definition. */
  get hasOtherDefinition(): boolean {
    return this.#mismatch !== undefined;
  }

  /** The report for the other hosts. Undefined while the log does not work here. */
  get state(): OwnState | undefined {
    const works = this.#isOpen && !this.signal.aborted && this.problem === undefined;
    return works && this.#isCurrent ? this.#offer : undefined;
  }

  /** True if this node has waited too long for the placement of the shards. */
  get lacksRecords(): boolean {
    return !this.records.isLoaded && this.host.now() - this.#createdMs >= stalledAfterMs;
  }

  /** Why this node leaves its shards to the other hosts for a while, if it does. */
  get holdDownReason(): string | undefined {
    return this.#holdDown.reason;
  }

  /** The registered hosts that answer, but do not host the log now. */
  get hostsWithoutLog(): string[] {
    const { monitor } = this.#dependencies;
    const nodes = this.records.hosts.map((it) => it.node);
    return nodes.filter((it) => monitor.answersWithout(it, this.definition.name));
  }

  /** True until this node has the copies that it should have, and its shards have theirs. */
  get isCatchingUp(): boolean {
    // Only the records show whether the cause is a changed definition, which must stop a deploy.
    if (this.problem !== undefined) return !this.records.isLoaded;
    const isPlanned = this.#plannedHosts === this.records.hosts;
    if (!isPlanned || !this.#isRegistered) return true;
    return this.placers.some((it) => it.isShort && !this.#awaitsRepair(it));
  }

  /**
   * True if a shard needs a member that answers, but cannot host the log. Waiting for that copy would
   * block the rollout that repairs it. A silent member does not count: this node may be cut off.
   */
  #awaitsRepair({ shard, health }: ShardPlacer): boolean {
    if (!health.awaitsAbsentMember) return false;
    const { monitor } = this.#dependencies;
    const members = shard.record?.members ?? [];
    return members.some((it) => monitor.answersWithout(it.node, this.definition.name));
  }

  /** The number of shards that would stop answering without this node, even after a drain. */
  get dependentShards(): number {
    return this.placers.filter((it) => it.dependence === "irreplaceable").length;
  }

  /** True if this node has drained, and a shard needs it until another host has a copy. */
  get awaitsReplacement(): boolean {
    return this.#intent === "leaving" && this.placers.some((it) => it.dependence === "replaceable");
  }

  /** The number of shards whose records count on this node's copy. Without the records, all. */
  get heldShards(): number {
    const { records, placers } = this;
    if (!records.isLoaded) return placers.length;
    const { node } = this.#dependencies.self;
    return placers.filter(({ shard }) =>
      records.get(shard.number)?.members.some((it) => it.node === node && !it.lost)
    ).length;
  }

  /** The first host would otherwise create all shards, only to hand most of them over. */
  get awaitHostsMs(): number {
    const { config, channel, hostedLogs } = this.#dependencies;
    const waitMs = Math.min(maxRegisterMs, registerMs * Math.floor(hostedLogs() / 5));
    const { hosts } = this.records;
    if (waitMs === 0 || hosts.length >= config.copies) return 0;
    const isMissing = (node: string) => !hosts.some((it) => it.node === node);
    return channel.possibleHosts().some(isMissing) ? waitMs : 0;
  }

  get handoverWorkMs(): number | undefined {
    return this.#dependencies.handoverWorkMs();
  }

  get hostedShards(): number {
    return this.#dependencies.hostedShards();
  }

  readonly primary = (shard: number): ShardPrimary | undefined => {
    const term = this.replicator.shards[shard]?.primary;
    return term?.isEnding ? undefined : term;
  };

  notReady(): string | undefined {
    if (this.state === undefined) {
      return this.problem ?? unplaced(this.records) ?? "this node has not opened its copies yet";
    }
    const waiting = this.placers.find((it) => !it.isAnswering);
    if (waiting === undefined) return undefined;
    const { shard: { number }, health } = waiting;
    return `shard ${number}: ${health.problem ?? this.records.describe(number)}`;
  }

  versionOf(node: string): number {
    const { self, monitor } = this.#dependencies;
    const { name, version } = this.definition;
    return node === self.node ? version : monitor.versionOf(node, name);
  }

  hasEnded(node: string): boolean {
    return this.#dependencies.monitor.hasEnded(node, this.definition.name);
  }

  releaseOf(node: string): number | undefined {
    return this.#dependencies.monitor.releaseOf(node);
  }

  /** Handles a batch from another host. */
  receive(node: string, messages: readonly ShardMessage[]): void {
    // The first plan informs all shards.
    if (!this.#isOpen || this.#isMismatched || !this.placers[0].isInformed) return;
    for (const message of messages) {
      const shard = this.replicator.shards[message.shard];
      if (shard === undefined) continue;
      if (message.kind === "report") {
        this.placers[message.shard].recovery.handleReport(node, message);
      } else if (message.kind === "inquiry") {
        this.replicator.send(node, shard.report(this.records.recovery));
      } else if (message.kind === "reject" && answersShardProbe(message)) {
        this.placers[message.shard].verifier.handleAnswer(message);
      } else this.replicator.receive(node, shard, message);
    }
  }

  /**
   * Runs the periodic work. An idle log sleeps: it only looks after its disk and the other hosts.
   * @param hasDiskNews true if the shared journal has a new segment, or its problem has changed.
   */
  tick(hasDiskNews: boolean): void {
    this.#ticks++;
    if (this.#isAsleep && this.#ticks % sleepTicks !== 0 && !hasDiskNews) return;
    this.#reviewDrop();
    if (!this.#isOpen) return;
    this.replicator.tick();
    const nowMs = this.host.now();
    if (this.replicator.takeSlowness()) this.#handleSlowDisk(nowMs);
    const isCalm = this.#ticks % fullPlanTicks !== 0 && this.#areHostsUnchanged(nowMs);
    if (isCalm && this.#isAsleep && this.#usedStates.values().every((it) => it === "up")) return;
    this.#reviewHoldDown();
    this.#wakeShards(isCalm);
    this.#plan(true);
    this.#isAtRest = this.state === "up" && this.#isRegistered &&
      this.placers.every((it) => it.isAtRest);
  }

  planLater(shard?: Shard): void {
    if (shard === undefined) this.#forgetSteps();
    else this.#stepped.delete(shard.number);
    this.#schedulePlan();
  }

  dropped(): void {
    if (this.state === "up") this.#holdDown.handleDropped(this.host.now());
  }

  failed(error: unknown): false {
    if (this.signal.aborted) return false;
    const fields = { log: this.definition.name, ...errorFields(error) };
    this.#log.say("warn", "Could not change the placement of a shard; retrying.", fields);
    return false;
  }

  /**
   * Hands this node's primaries over, and if it does not return, its copies too.
   * @param workMs how long work in progress may put the moves off.
   */
  async leave(timeoutMs: number, returns: boolean, workMs: number = timeoutMs): Promise<void> {
    if (this.#intent === "leaving" || (returns && this.#intent === "stopping")) return;
    this.#intent = returns ? "stopping" : "leaving";
    this.#isAtRest = false;
    const sinceMs = this.host.now();
    const waitMs = workMs - Math.min(handOverMs, workMs / 2);
    this.moveByMs = sinceMs + waitMs;
    if (this.state === undefined) return;
    this.#plan(false);
    const isDone = () =>
      this.state === undefined ||
      this.placers.every((it) =>
        !it.canHandOver && (returns || it.dependence !== "replaceable") &&
        // A shard that has no other host to move to finishes its work here.
        !it.moveWait.isPostponed()
      );
    using _lastCall = this.host.after(waitMs, () => this.planLater());
    const leftMs = () => sinceMs + timeoutMs - this.host.now();
    // A node that returns does not wait long for moves that fail, only for those that work delays.
    const isDelayed = () => this.placers.some((it) => it.moveWait.wasPostponed);
    do await this.#until(isDone, Math.min(leftMs(), returns ? stopMs : Infinity)); while (
      !isDone() && leftMs() >= 1 && isDelayed()
    );
    this.#hasLeft = true;
  }

  /** After `leave`, has the shards that found no other host take work again. */
  cancelMoves(): void {
    if (!this.#hasLeft) return;
    for (const { shard, canHandOver } of this.placers) {
      if (shard.primary !== undefined && !canHandOver) shard.state.cancelMove?.();
    }
  }

  async #until(holds: () => boolean, ms: number): Promise<void> {
    const late = new AbortController();
    using _timer = this.host.after(Math.max(0, ms), () => late.abort());
    await this.#planned.until(holds, late.signal).catch(() => {});
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.#closing ??= this.#close();
  }

  async #close(): Promise<void> {
    await this.leave(closeMs, true);
    const waitedFor = this.placers.filter((it) => it.moveWait.wasPostponed);
    if (waitedFor.length > 0) await Promise.all(waitedFor.map((it) => it.finishWork()));
    if (this.#dependencies.isLeavingCluster()) await this.#unregister();
    this.#stopped.abort(new MycnetError("closed", "this node stopped hosting the log"));
    this.#following[Symbol.dispose]();
    this.#announce();
    await this.#opening;
    await this.replicator[Symbol.asyncDispose]();
    this.#dependencies.closed();
  }

  /** A host that is held down looks like one that restarts: it keeps its place and its data. */
  get #offer(): OwnState {
    if (this.#intent === "up" && this.handoverWorkMs !== undefined) return "leaving";
    return this.#intent === "up" && this.#holdDown.reason !== undefined ? "stopping" : this.#intent;
  }

  get #isAsleep(): boolean {
    return this.#isAtRest && this.replicator.isAsleep;
  }

  /** True if the records list this node as a host, in its present place. */
  get #isRegistered(): boolean {
    const { node, datacenter, rack } = this.#dependencies.self;
    const own = this.records.hosts.find((it) => it.node === node);
    return own !== undefined && own.datacenter === datacenter && own.rack === rack;
  }

  /** True if the records are known, and describe the generation of this node's copies. */
  get #isCurrent(): boolean {
    const { isLoaded, drop } = this.records;
    return isLoaded && drop.generation === this.generation && drop.phase !== "deleting";
  }

  #reviewDrop(): void {
    const { records, generation, signal } = this;
    if (!records.isLoaded || generation === undefined || signal.aborted) return;
    const { drop } = records;
    if (drop.generation > generation) return this.#abandonGeneration();
    if (this.#isAnsweringDrop || (drop.generation === generation && !drop.phase)) return;
    this.#isAnsweringDrop = true;
    answerDrop(records, { node: this.#dependencies.self.node, generation }, signal)
      .catch((error) => this.failed(error)).then((goesBack) => {
        this.#isAnsweringDrop = false;
        if (goesBack) this.#abandonGeneration();
      });
  }

  #abandonGeneration(): void {
    // At once, so that no change in flight is written among the other generation's records.
    this.#stopped.abort(new MycnetError("closed", "the log was dropped"));
    this[Symbol.asyncDispose]().catch((error) => {
      this.#openProblem = `its dropped copies cannot be closed: ${textOf(error)}; restart the node`;
    });
  }

  #handleSlowDisk(nowMs: number): void {
    if (this.#dependencies.config.copies === 1) return;
    this.#holdDown.handleSlowDisk(nowMs);
    this.#isAtRest = false;
  }

  #reviewHoldDown(): void {
    const { self, config } = this.#dependencies;
    if (config.copies === 1) return; // No other host has the data.
    const nowMs = this.host.now();
    const before = this.#holdDown.reason;
    const stateOf = this.#hostStates(nowMs);
    const others = () => this.records.hosts.values().filter(({ node }) => node !== self.node);
    const isNeeded = () => {
      const found = new Set<string>();
      return config.minDatacenters > 1 && !others().some(({ node, datacenter }) => {
        if (datacenter !== undefined && stateOf(node) === "up") found.add(datacenter);
        return found.size >= config.minDatacenters;
      });
    };
    const required = Math.max(2, Math.min(config.copies, config.minCopies));
    this.#holdDown.handleTick(nowMs, others().map(({ node }) => stateOf(node)), required, isNeeded);
    const { reason } = this.#holdDown;
    if (reason === undefined || before !== undefined) return;
    const fields = { log: this.definition.name, reason };
    this.#log.say("warn", "This node leaves its shards to the other hosts for a while.", fields);
  }

  /** Describes a definition that differs from the one that the log was created with. */
  get #mismatch(): string | undefined {
    const isSame = this.records.drop.generation === this.generation;
    const stored = isSame ? this.records.get(0) : undefined;
    return mismatchOf(this.definition, stored) ??
      mismatchOf(this.definition, this.replicator.shards[0].record);
  }

  async #open(): Promise<void> {
    const { shards } = this.replicator;
    const { storage, chooseGeneration } = this.#dependencies;
    const states: ShardState[] = [];
    for (let hasJournal = false; !this.signal.aborted;) {
      try {
        // The journal is read without waiting for the records, which rarely name another generation.
        this.generation ??= chooseGeneration(
          storage ? await latestGeneration(storage.store, this.definition.name) : 0,
        );
        if (!hasJournal) await this.replicator.open(this.generation);
        hasJournal = true;
        while (states.length < shards.length) {
          states.push(await this.#dependencies.open(states.length, this.generation));
        }
        // Under another definition the states would not match, and the copies would count as lost.
        if (this.#mismatch === undefined && !this.signal.aborted) {
          await this.replicator.attach(states);
        }
        break;
      } catch (error) {
        const { remedy = "" } = partsOf(error, "remedy");
        this.#openProblem = `it cannot be opened: ${textOf(error)}. ${remedy}`.trim();
        const fields = { log: this.definition.name, ...errorFields(error), remedy };
        this.#log.say("error", "Could not open the shards of a replication log.", fields);
        if (!["unavailable", "already_exists"].includes(codeOf(error) ?? "")) return;
        await this.host.sleep(reopenMs, this.signal).catch(() => {});
      }
    }
    if (this.signal.aborted) return;
    this.#openProblem = undefined;
    if (this.#mismatch !== undefined) return void this.#logMismatch();
    this.#isMismatched = false;
    this.#isOpen = true;
    this.planLater();
  }

  #logMismatch(): void {
    const fields = { log: this.definition.name, reason: this.#mismatch };
    this.#log.say("error", "This node cannot host a replication log.", fields);
  }

  #announce(): void {
    const { state } = this;
    if (state === this.announced) return;
    this.announced = state;
    this.#dependencies.monitor.announce();
  }

  #schedulePlan(): void {
    this.#isAtRest = false;
    if (this.#isPlanDue) return;
    this.#isPlanDue = true;
    withoutCallContext(() => this.host.barrier().then(() => this.#plan(false)));
  }

  /** Steps the shards for which something has changed, and at a tick those that are not at rest. */
  #plan(isTick: boolean): void {
    this.#isPlanDue = false;
    if (!this.#isOpen || this.signal.aborted) return;
    this.#announce();
    if (this.#mismatch !== undefined) this.#logMismatch();
    else if (this.#isCurrent) {
      const nowMs = this.host.now();
      const stateOf = this.#hostStates(nowMs, this.#usedStates);
      const { copies, minDatacenters } = this.#dependencies.config;
      const minCopies = Math.min(copies, this.#dependencies.config.minCopies);
      const self = this.#dependencies.self.node;
      const works = this.state !== undefined;
      const { records } = this;
      if (records.format <= currentRelease) this.replicator.useFormat(records.format);
      const isEmpty = records.get(0) === undefined;
      const inputs: unknown[] = [
        this.state,
        records.hosts,
        records.recovery,
        records.format,
        isEmpty,
      ];
      inputs.push(copies, minCopies, minDatacenters);
      if (inputs.some((it, at) => it !== this.#planInputs[at])) this.#forgetSteps();
      this.#planInputs = inputs;
      this.#rankings().forEach((ranked, shard) => {
        const record = records.get(shard);
        if (this.#stepped.get(shard) === record && this.#stepped.has(shard)) return;
        this.#stepped.set(shard, record);
        if (isEmpty && this.placers[shard].awaitsFirstShard) return;
        const view = { self, ranked, copies, minCopies, minDatacenters, stateOf };
        this.placers[shard].refresh(view satisfies PlacementView);
        if (works || this.#isNeededToRead(shard)) this.placers[shard].step(view, nowMs, isTick);
      });
      this.#plannedHosts = works ? records.hosts : undefined;
      if (works) this.#register(stateOf, isTick);
    }
    this.#planned.changed();
  }

  /**
   * True if a shard has moved here just as the disk became full. This node starts the term all the
   * same: if the other hosts are full too, nobody else could read the shard, not even for a backup.
   */
  #isNeededToRead(shard: number): boolean {
    const isFull = this.replicator.isWaitingForRoom && this.records.format <= currentRelease;
    const isNamed = this.records.owner(shard) === this.#dependencies.self.node;
    return isFull && isNamed && this.replicator.shards[shard].primary === undefined;
  }

  /**
   * Chooses the shards for a tick's steps. Steps for all would be most of an idle host's work, and
   * their garbage would keep V8 from shrinking the heap.
   */
  #wakeShards(isCalm: boolean): void {
    if (!isCalm) this.#forgetSteps();
    for (const placer of this.placers) {
      if (placer.handleTick()) this.#stepped.delete(placer.shard.number);
    }
  }

  /** Gives every shard a step in the next plan. */
  #forgetSteps(): void {
    this.#stepped.clear();
    this.#usedStates.clear();
  }

  /** True if every host has the state that the steps have used. Asking keeps it monitored. */
  #areHostsUnchanged(nowMs: number): boolean {
    for (const [node, was] of this.#usedStates) {
      if (this.#stateOf(node, nowMs) !== was) return false;
    }
    return true;
  }

  /** @param used collects the states that are asked for. */
  #hostStates(
    nowMs: number,
    used?: Map<string, HostState | "several">,
  ): (node: string) => HostState {
    const states = new Map<string, HostState>([[this.#dependencies.self.node, this.#offer]]);
    const lookUp = (node: string) => {
      const state = this.#stateOf(node, nowMs);
      if (used !== undefined && used.getOrInsert(node, state) !== state) used.set(node, "several");
      return state;
    };
    return (node) => states.getOrInsertComputed(node, lookUp);
  }

  #stateOf(node: string, nowMs: number): HostState {
    const state = this.#dependencies.monitor.stateOf(node, this.definition.name, nowMs);
    return this.#isOutdated(node) ? "gone" : state;
  }

  /**
   * An outdated host counts as gone, and gets no entries. Its own entries are still accepted, so that
   * a shard that it has created in an engine without write checks can be taken over.
   */
  #isOutdated(node: string): boolean {
    return isOutdated(this.#dependencies.monitor.releaseOf(node), this.records.format);
  }

  #rankings(): ShardHost[][] {
    const { hosts, format } = this.records;
    const inputs = [hosts, format];
    if (this.#ranked === undefined || inputs.some((it, at) => it !== this.#ranked!.inputs[at])) {
      const { name, shards } = this.definition;
      // All hosts must rank alike, or they would move shards back and forth.
      const byShard = format >= sharedFormat
        ? rankHostsEvenly(hosts, name, shards)
        : this.placers.map((_, shard) => rankHosts(hosts, name, shard));
      this.#ranked = { inputs, byShard };
    }
    return this.#ranked.byShard;
  }

  /** Adds this node to the hosts, and removes one that has been gone for long and holds no copy. */
  #register(stateOf: (node: string) => HostState, isTick: boolean): void {
    if (this.#isRegistering) return;
    const { node, ...place } = this.#dependencies.self;
    const { records } = this;
    let change: Promise<void> | undefined;
    if (!this.#isRegistered) {
      if (this.#intent === "up") change = records.setHost(node, place, this.signal);
    } else if (isTick && this.#usedStates.values().some((it) => it === "gone")) {
      // Only a working primary removes hosts, since a node that is cut off sees all others gone.
      const gone = this.placers.filter((it) => it.shard.primary && it.health.problem === undefined)
        .map(({ shard }) => this.#rankings()[shard.number][0].node)
        // An outdated host that runs would only register again.
        .filter((it) => !(this.#isOutdated(it) && this.#dependencies.channel.isLinked(it)))
        .find((it) => stateOf(it) === "gone" && !this.#holdsCopy(it));
      if (gone !== undefined) change = records.setHost(gone, undefined, this.signal);
    }
    if (change === undefined) return;
    this.#isRegistering = true;
    change.catch((error) => this.failed(error))
      // The watch needs a moment to show the change.
      .then(() => this.host.sleep(reopenMs, this.signal)).catch(() => {})
      .then(() => this.#isRegistering = false);
  }

  /** The other hosts remove only a host that ranks high for some shard, since they watch no others. */
  async #unregister(): Promise<void> {
    if (!this.#isRegistered || !this.#isCurrent) return;
    await this.#until(() => this.heldShards === 0, unregisterMs);
    if (this.heldShards > 0) return;
    const removal = this.records.setHost(this.#dependencies.self.node, undefined, this.signal);
    await raceTimeout(this.host, removalMs, removal, () => {}).catch((it) => this.failed(it));
  }

  #holdsCopy(node: string): boolean {
    return this.placers.some(({ shard }) => shard.record?.members.some((it) => it.node === node));
  }
}

function mismatchOf(
  { shards, durability }: CompleteDefinition,
  stored: ShardRecord | undefined,
): string | undefined {
  if (!stored || (stored.shards === shards && stored.durability === durability)) return undefined;
  return `it is defined here with ${shards} shards and durability "${durability}", but was ` +
    `created with ${stored.shards} and "${stored.durability}"; restore those values, or use ` +
    "a new name";
}
