/**
 * All replication logs that a node hosts.
 *
 * `Logs` owns what they share: the channel to other hosts, the failure detector, the journal, flow
 * control and the periodic tick. It routes incoming batches to their logs, and is the entry point
 * for operators' commands on any log.
 *
 * A log usually has one open generation. During a resharding it has two.
 *
 * `hosted` has one entry for each open generation, and `#logs` one for each log. Most public
 * methods without a comment implement `ReplicationLog`, or call the command of the same name
 * (commands/).
 */
import { encode } from "@mycnet/protocols/codec";
import { isAssembled } from "@mycnet/protocols/frame";
import {
  decodeShardMessages,
  type ShardReport,
  splitHostBatch,
} from "@mycnet/protocols/replication";
import {
  anySignal,
  bindMethods,
  type Coordination,
  copyOf,
  type Databases,
  type Handover,
  type Host,
  type HostedLog,
  type Identity,
  linkDown,
  logLimits,
  type LogStatus,
  MycnetError,
  oneOf,
  option,
  type OptionRules,
  type PeerLink,
  type Peers,
  peerUp,
  type Policy,
  repeatEvery,
  serviceName,
  settingsChanged,
  type Store,
  validateStrictly,
  withoutCallContext,
} from "../../../../core/mod.ts";
import type { LastName } from "../../../shared/certificates/last_names.ts";
import type { Upgrade } from "../../../shared/node/cluster_format.ts";
import { isRemovedNode } from "../../../shared/node/removed_nodes.ts";
import type { ShardCopies } from "../../../shared/shards/copy_survey.ts";
import {
  defaultShards,
  type LayoutChanges,
  type OpenState,
  type ReshardableLog,
} from "../../../shared/shards/layout.ts";
import { parseGenerationName } from "../../../shared/shards/log_generation.ts";
import type { Disk } from "../../../shared/storage/disk_reserve.ts";
import { dropLog } from "../commands/drop.ts";
import { layoutChanges } from "../commands/layouts.ts";
import { acceptLoss, listLogs, type OperationDependencies } from "../commands/operations.ts";
import { continueFromSurvivors, surveyCopies } from "../commands/survey.ts";
import { type EntryBudgets, entryBudgets } from "../flow_control/entry_budget.ts";
import { CopyWindows } from "../flow_control/window.ts";
import type { LogHostDependencies } from "../hosting/context.ts";
import type { DepartureIntent } from "../hosting/departure.ts";
import { type GenerationParts, LogGenerations } from "../hosting/generations.ts";
import { LogHost } from "../hosting/hosted_log.ts";
import { batchType, Channel } from "../hosts/channel.ts";
import { HostMonitor } from "../hosts/host_monitor.ts";
import { rewriteUnusedJournal } from "../journal/key_rewrite.ts";
import { SharedJournal } from "../journal/shared_journal.ts";
import type { CompleteDefinition } from "../placement/context.ts";
import { Flusher } from "../flow_control/flusher.ts";
import type { LogStorage } from "../replication/replicator.ts";
import type { FollowedLogs } from "../routing/followed_logs.ts";
import { isPersistent, type LogConfig } from "../settings/config.ts";
import type { BusyHolders } from "./busy_holders.ts";
import { JointStop } from "./joint_stop.ts";
import { type EraseStates, Sweeper } from "./sweeper.ts";
import { storageLack } from "./storage_lack.ts";
import { TransferWatch } from "./transfer_watch.ts";
import { UnheldLogs } from "./unheld_logs.ts";

const definitionRules: OptionRules<ReshardableLog> = {
  name: {
    expected: 'a letter followed by at most 62 letters, digits, ".", "_" or "-"',
    accepts: (it) => typeof it === "string" && serviceName.test(it),
  },
  shards: {
    expected: `an integer from 1 to ${logLimits.shards}`,
    accepts: (it) => Number.isInteger(it) && Number(it) >= 1 && Number(it) <= logLimits.shards,
  },
  durability: oneOf(["disk", "memory"]),
  partitioned: option.boolean,
  ifLost: oneOf(["fail", "empty"]),
  version: { expected: "a number", accepts: Number.isFinite },
  keepsEpochs: option.boolean,
  usesDatabases: option.boolean,
  gathers: option.boolean,
  retire: option.function,
};

/** The dependencies of {@linkcode Logs}. */
export interface LogsDependencies {
  readonly host: Host;
  readonly control?: { readonly leaving: boolean } | undefined;
  readonly config: LogConfig;
  readonly followed: FollowedLogs;
  readonly identity: Identity;
  readonly policy: Policy;
  readonly peers: Peers;
  readonly lastNames: Iterable<LastName>;
  readonly coordination: Coordination;
  readonly upgrades: Iterable<Upgrade>;
  readonly busy: BusyHolders;
  readonly store: Store | undefined;
  readonly disk: (Disk & Pick<Databases, "unavailable">) | undefined;
  readonly memoryLimitBytes: number | undefined;
}

/** Hosts logs. It has no periodic work until it is used. */
export class Logs implements AsyncDisposable {
  static {
    bindMethods(this);
  }

  /** The open generations of all logs, by their ids. */
  readonly hosted: Map<string, LogHost> = new Map();
  readonly layouts: LayoutChanges;
  readonly jointStop: JointStop;
  readonly transfers: TransferWatch;
  readonly unheld: UnheldLogs;
  readonly #dependencies: LogsDependencies;
  readonly #logs = new Map<string, LogGenerations>();
  readonly #stopped = new AbortController();
  readonly #owned = new DisposableStack();
  /** The listeners of running commands that wait for other hosts' reports on their copies. */
  readonly #inquirers = new Set<(log: string, node: string, report: ShardReport) => void>();
  readonly #channel: Channel;
  readonly #flusher: Flusher;
  readonly #budgets: EntryBudgets;
  readonly #windows: CopyWindows;
  readonly #storage: LogStorage | undefined;
  readonly #monitor: HostMonitor;
  readonly #sweeper: Sweeper;
  #hostedShards = 0;
  #isClosing = false;
  /** Set during a leave that may still be cancelled: how long work may delay a move, in ms. */
  #handoverWorkMs: number | undefined;
  /** The settings that placement depends on, as of the last tick. */
  #lastSettings = "";
  /** The state of the shared journal at the last tick. */
  #lastDiskState = "";
  #ticks: Disposable | undefined;
  /** Set once the node stops or drains. A generation that opens later departs at once. */
  #departure: DepartureIntent | undefined;

  constructor(dependencies: LogsDependencies) {
    this.#dependencies = dependencies;
    const { host, policy, peers, config, store } = dependencies;
    const channel = new Channel(host, peers, this.#stopped.signal);
    const flusher = new Flusher(host, () => {
      this.#storage?.shared.commit();
      channel.flush();
    });
    this.#channel = channel;
    this.#flusher = flusher;
    this.layouts = layoutChanges({ ...dependencies, signal: this.#stopped.signal });
    this.#budgets = entryBudgets(dependencies.memoryLimitBytes);
    this.#windows = new CopyWindows(host);
    this.unheld = new UnheldLogs(host, dependencies.followed);
    const written = () => flusher.handleWritten();
    const storage = store && { store, shared: new SharedJournal(host, store, written) };
    this.#storage = storage;
    if (storage !== undefined) this.#owned.use(rewriteUnusedJournal(host, storage.shared));
    const resend = (node: string) => this.hosted.forEach((it) => it.replicator.resend(node));
    this.jointStop = this.#owned.use(
      new JointStop({ ...dependencies, channel, hosted: this.hosted }),
    );
    this.transfers = new TransferWatch({ host, peers, channel, hosted: this.hosted });
    const answer = () => encode({ ...this.jointStop.ownReport(), transfers: this.transfers.own() });
    const monitor = new HostMonitor({
      host,
      self: dependencies.identity.self.id,
      policy,
      channel,
      config,
      hosted: this.hosted,
      disk: dependencies.disk,
      changed: (id) => id === undefined ? this.#planAll() : this.hosted.get(id)?.planLater(),
      answer,
      reportedSlow: (id) => this.hosted.get(id)?.handleSlowCopy(),
    });
    this.#monitor = this.#owned.use(monitor);
    this.#sweeper = this.#owned.use(
      new Sweeper({
        ...dependencies,
        storage,
        node: dependencies.identity.self.id,
        hosted: this.hosted,
      }),
    );
    this.#owned.use(channel.handle(batchType, (...args) => this.#receive(...args)));
    // The plan registers a changed datacenter.
    this.#owned.use(host.on(settingsChanged, () => this.#planAll()));
    this.#owned.use(host.on(linkDown, ({ link }) => resend(link.peer.id)));
    this.#owned.use(host.on(peerUp, ({ id }) => resend(id)));
  }

  /** True if the cluster has no other full node or host, as in development. */
  get isOnlyNode(): boolean {
    return !this.#dependencies.peers.list().some((it) => it.type === "sclerotia") &&
      this.hosted.values().every((it) => it.records.hosts.length <= 1);
  }

  /** The logs that this node no longer hosts, but of which it still has an in-sync copy. */
  get retained(): string[] {
    return this.#sweeper.retained;
  }

  /** The logs that this node no longer hosts, although it is still the primary of a shard. */
  get unhosted(): string[] {
    return this.#sweeper.unhosted;
  }

  host(definition: ReshardableLog, open: OpenState): HostedLog {
    const { policy, identity: { self } } = this.#dependencies;
    validateStrictly("host", { ...definition, name: definition?.name ?? "" }, definitionRules);
    const { name, shards = defaultShards, durability = "disk", ifLost = "fail" } = definition;
    if (this.hosts(name)) {
      throw new MycnetError("duplicate_handler", `this node already hosts "${name}"`);
    }
    policy.demand(self, "host", name);
    const lack = durability === "disk" ? storageLack(this.#dependencies, definition) : undefined;
    // This node has no storage fit for a durable log. It notes that, and holds no shard of it.
    if (lack !== undefined) return this.unheld.add(name, lack);
    const storage = durability === "disk" ? this.#storage : undefined;
    if (durability === "disk" && storage === undefined) {
      throw new MycnetError("plugin_missing", `"${name}" is durable, but this node has no store`, {
        remedy: 'Add "file": {} to the plugins, or set durability to "memory".',
      });
    }
    const complete = {
      name,
      shards,
      durability,
      ifLost,
      partitioned: definition.partitioned ?? false,
      keepsEpochs: definition.keepsEpochs ?? false,
      gathers: definition.gathers ?? false,
      // A getter, because the version rises when the node adds a version of its engine's code.
      get version() {
        return definition.version ?? 0;
      },
    };
    return withoutCallContext(() => this.#start(complete, definition.retire, { open, storage }));
  }

  /** True until the last generation of a log has closed. */
  hosts(name: string): boolean {
    return this.#logs.has(name);
  }

  /** The generation of each log that serves, by the log's name. */
  get serving(): ReadonlyMap<string, LogHost> {
    return new Map(Array.from(this.#logs, ([name, it]) => [name, it.serving]));
  }

  status(): Promise<readonly LogStatus[]> {
    return listLogs(this.#operationDependencies);
  }

  acceptLoss(name: string, shard?: number): Promise<readonly number[]> {
    return acceptLoss(this.#operationDependencies, name, shard);
  }

  surveyCopies(name: string, lostNodes: readonly string[]): Promise<ShardCopies[]> {
    return surveyCopies(this.#operationDependencies, name, lostNodes);
  }

  expectsBack(name: string, node: string): boolean {
    const logs = [...this.hosted.values()].filter((it) => it.definition.name === name);
    return logs.length === 0 || logs.some((it) => it.expectsBack(node));
  }

  continueFromSurvivors(name: string, shards: readonly number[]): Promise<void> {
    return continueFromSurvivors(this.#operationDependencies, name, shards);
  }

  drop(name: string): Promise<void> {
    return dropLog(this.#operationDependencies, name);
  }

  onDropped(erase: EraseStates): AsyncDisposable {
    this.#sweeper.erasers.add(erase);
    return {
      [Symbol.asyncDispose]: () => {
        this.#sweeper.erasers.delete(erase);
        this.#sweeper.restart(); // No sweep may miss the states of a plugin that is reloading.
        return Promise.resolve();
      },
    };
  }

  /**
   * Moves this node's shards to other hosts. A stop or a drain waits for that here. A leave only
   * starts the moves: it may be cancelled, and its caller waits until the node holds nothing.
   */
  async handOver({ operation, timeoutMs, workMs, signal }: Handover): Promise<void> {
    if (operation === "leave") {
      signal.addEventListener("abort", () => this.#setHandover(undefined));
      void this.transfers.follow(anySignal(signal, this.#stopped.signal));
      return this.#setHandover(workMs);
    }
    const intent = operation === "stop" ? "stopping" : "leaving";
    this.#departure = intent;
    await Promise.all([...this.hosted.values()].map((it) => it.leave(intent, timeoutMs, workMs)));
  }

  /** Starts the moves of a leave, or cancels them if `workMs` is undefined. */
  #setHandover(workMs: number | undefined): void {
    this.#handoverWorkMs = workMs;
    for (const log of this.hosted.values()) {
      for (const { moveWait } of log.placers) moveWait.reset();
      log.planLater();
    }
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#isClosing = true;
    await Promise.all([...this.#logs.values()].map((it) => it[Symbol.asyncDispose]()));
    this.#stopped.abort(new MycnetError("closed", "this node is stopping or reloading"));
    this.#owned.dispose();
    await this.#storage?.shared[Symbol.asyncDispose]();
  }

  #start(
    definition: CompleteDefinition,
    retire: ReshardableLog["retire"],
    parts: Pick<LogHostDependencies, "open" | "storage">,
  ): HostedLog {
    const { host, followed } = this.#dependencies;
    const { name } = definition;
    const log = new LogGenerations({
      host,
      definition,
      retire,
      store: parts.storage?.store,
      records: followed.routes(name),
      swept: this.#sweeper.swept.get(name),
      follow: (layout, signal) => followed.pinned(name, layout, signal),
      start: (own) => this.#startGeneration({ ...parts, ...own }),
      isClosing: () => this.#isClosing,
    });
    this.#logs.set(name, log);
    const close = (): Promise<void> =>
      log[Symbol.asyncDispose]().finally(() => this.#logs.delete(name));
    let closing: Promise<void> | undefined;
    const { primary, notReady, hostingProblem } = log;
    return { primary, notReady, hostingProblem, [Symbol.asyncDispose]: () => closing ??= close() };
  }

  #startGeneration(
    parts: GenerationParts & Pick<LogHostDependencies, "open" | "storage">,
  ): LogHost {
    const { host, config, identity } = this.#dependencies;
    const log = new LogHost({
      ...parts,
      host,
      self: {
        node: identity.self.id,
        get datacenter() {
          return identity.self.datacenter;
        },
        get machine() {
          return identity.self.machine;
        },
        get rack() {
          return identity.self.rack;
        },
        get ephemeral() {
          return isPersistent(config, identity.self) ? undefined : true;
        },
      },
      config,
      channel: this.#channel,
      flusher: this.#flusher,
      budgets: this.#budgets,
      windows: this.#windows,
      monitor: this.#monitor,
      handoverWorkMs: () => this.#handoverWorkMs,
      isLeavingCluster: () => this.#dependencies.control?.leaving === true,
      raiseFormat: () => {
        for (const upgrade of this.#dependencies.upgrades) upgrade.raise();
      },
      isRemoved: (node) => isRemovedNode(this.#dependencies, node),
      isCopying: () => this.hosted.values().some((it) => it.isCopying),
      hostedLogs: () => this.hosted.size,
      gatheringLogs: () =>
        [...this.serving.values()].filter((it) => it.definition.gathers).map((it) => it.records),
      hostedShards: () => this.#hostedShards,
      closed: () => {
        this.#handleClosed(log);
        parts.closed();
      },
    });
    this.hosted.set(log.id, log);
    this.#hostedShards += log.placers.length;
    if (this.#departure !== undefined) void log.leave(this.#departure, 0);
    this.#startTicks();
    return log;
  }

  /** A method of its own, so that the timer's closures do not keep the first log in memory. */
  #startTicks(): void {
    this.#ticks ??= repeatEvery(this.#dependencies.host, () => this.#tickMs, () => this.#tick());
  }

  get #operationDependencies(): OperationDependencies {
    const { host, coordination, identity: { self } } = this.#dependencies;
    const hosted = this.#logs;
    const { signal } = this.#stopped;
    const channel = this.#channel;
    const inquirers = this.#inquirers;
    const isRemoved = (node: string): boolean => isRemovedNode(this.#dependencies, node);
    return { host, self, coordination, channel, hosted, inquirers, isRemoved, signal };
  }

  /** The period of ticks, and so of pings. At least five fit in the failure timeout. */
  get #tickMs(): number {
    return Math.min(300, this.#dependencies.config.failureTimeout / 5);
  }

  #tick(): void {
    const { copies, minCopies, minDatacenters } = this.#dependencies.config;
    const settings = `${copies} ${minCopies} ${minDatacenters}`;
    if (settings !== this.#lastSettings) this.#planAll();
    this.#lastSettings = settings;
    this.#monitor.tick(this.#tickMs);
    this.#windows.tick();
    this.#storage?.shared.tick();
    const journal = this.#storage?.shared.journal;
    // A log whose shards are idle looks at the disk again only when this fingerprint changes.
    const disk = `${journal?.segments.segment} ${journal?.problem} ${journal?.slowSpells}`;
    for (const log of this.hosted.values()) log.tick(disk !== this.#lastDiskState);
    this.#lastDiskState = disk;
  }

  #planAll(): void {
    this.hosted.forEach((it) => it.planLater());
  }

  #handleClosed(log: LogHost): void {
    this.#hostedShards -= log.placers.length;
    this.hosted.delete(log.id);
    this.#sweeper.restart();
    if (this.hosted.size > 0) return;
    this.#ticks?.[Symbol.dispose]();
    this.#ticks = undefined;
  }

  #receive(link: PeerLink, messageRoute: string, body: Uint8Array): void {
    const hasSeveralBatches = messageRoute === "";
    const batches = hasSeveralBatches ? splitHostBatch(body) : [[messageRoute, body] as const];
    let isHeard = false;
    for (const [route, batch] of batches) {
      if (this.#deliverBatch(link, route, batch) === "accepted") isHeard = true;
    }
    if (isHeard) this.#monitor.heard(link.peer.id);
    this.#channel.flush(); // Reads on other hosts wait for the answers about their leases.
  }

  /** Passes a batch to the generation that its route names, and its reports to running commands. */
  #deliverBatch({ peer }: PeerLink, route: string, body: Uint8Array): "accepted" | "dropped" {
    const { log: name, generation } = parseGenerationName(route);
    const { policy } = this.#dependencies;
    // Only a generation that resharding has made has its number in its id.
    const receiver = this.hosted.get(route) ?? this.hosted.get(name);
    if (receiver === undefined && this.#inquirers.size === 0) return "dropped";
    const reason = policy.refusal(peer, "host", name);
    if (reason !== undefined) {
      policy.refused(peer, "host", name, reason);
      return "dropped";
    }
    // The entries are views of the body, whose buffer the link may reuse.
    const messages = decodeShardMessages(isAssembled(body) ? body : copyOf(body));
    for (const inquirer of this.#inquirers) {
      for (const it of messages) if (it.kind === "report") inquirer(name, peer.id, it);
    }
    // Messages of another generation, such as one from before a drop, are ignored.
    if (receiver?.generation === generation) receiver.receive(peer.id, messages);
    return "accepted";
  }
}
