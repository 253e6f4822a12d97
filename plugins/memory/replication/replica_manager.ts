/** Creates this node's replicas, and answers other nodes' requests about them. */
import type { ReplicaName } from "@mycnet/protocols/pages";
import type { Principal } from "@mycnet/protocols/identity";
import {
  anySignal,
  type Handover,
  type MemorySpec,
  type MemoryStatus,
  MycnetError,
  type Primary,
  raceTimeout,
  type Replica,
} from "../../../core/mod.ts";
import { LocalReplica, type RetainedReplica } from "./local_replica.ts";
import { DepartedHolders } from "./departed_holders.ts";
import type { ReplicationDependencies } from "./dependencies.ts";
import type { Leadership } from "./leadership.ts";
import {
  type Acceptance,
  type ControlRequest,
  type Refusal,
  statusSchema,
} from "./control_messages.ts";
import {
  checkSpec,
  type MemoryRecord,
  replicaName,
  rolesChanged,
  type StoredRecord,
} from "./records.ts";
import type { Revival, Suspension } from "./suspension.ts";

/** Maximum replicas on one node. */
const maxReplicas = 256;
/** How long a stopping node waits for a backup of a memory that only it has. */
const partingMs = 5000;

/** The code that manages one kind of memory. */
export interface MemoryKind {
  /** Creates a zeroed replica. Throws to decline it. See `Replication.keep`. */
  prepare(spec: MemorySpec, state?: Uint8Array): Replica | Promise<Replica>;
  /** The default of `saveOnStop` for a new memory. */
  readonly savesByDefault?: boolean;
  /** Throws if a further replica would not fit. */
  checkRoom?(spec: MemorySpec): void;
  /** True if this node's program needs the memory here, even while the node departs. */
  isRequested?(name: string): boolean;
  /** Returns why another node's program may not have the memory, if so. */
  refuse?(question: ControlRequest & { do: "want" }, local: LocalReplica): Refusal | undefined;
  /** Answers the control messages that only this kind knows. */
  answer?(from: string, question: ControlRequest, local: LocalReplica): unknown;
}

interface RegisteredKind extends MemoryKind {
  /** Aborts when its plugin stops. */
  readonly withdrawn: AbortSignal;
}

/** Manages this node's replicas. Undocumented methods are described on `Replication`. */
export class ReplicaManager implements AsyncDisposable {
  /** Set while this node stops, drains or leaves, and so declines new replicas. */
  departure: Handover["operation"] | undefined;
  readonly #dependencies: ReplicationDependencies;
  readonly #departed: DepartedHolders;
  readonly #retained: RetainedReplica[];
  readonly #closing: AbortSignal;
  readonly #kinds = new Map<string, RegisteredKind>();
  readonly #replicas = new Map<string, LocalReplica>();
  /** The ids of replicas that are being created, by name. */
  readonly #preparing = new Map<string, string>();
  readonly #stop = new AbortController();
  readonly #watching: Promise<void>;

  /**
   * @param retained The replicas that one instance passes to the next across a reload.
   * @param closing Aborts if the node is stopping instead of reloading.
   */
  constructor(
    dependencies: ReplicationDependencies,
    readonly suspension: Suspension,
    retained: RetainedReplica[],
    closing: AbortSignal,
  ) {
    this.#dependencies = dependencies;
    this.#departed = new DepartedHolders(dependencies.host);
    this.#retained = retained;
    this.#closing = closing;
    this.#watching = dependencies.records.watch((names = [...this.#replicas.keys()]) => {
      for (const name of names) {
        void this.#replicas.get(name)?.verify();
        dependencies.host.emit(rolesChanged, name);
      }
    }, this.#stop.signal);
  }

  /** This node's replica of a memory. */
  replicaOf(name: string): LocalReplica | undefined {
    return this.#replicas.get(name);
  }

  /** The memories of which this node is the primary. */
  led(): [name: string, leadership: Leadership][] {
    return [...this.#replicas].flatMap(([name, it]) =>
      it.leadership ? [[name, it.leadership]] : []
    );
  }

  /** This node's replicas. */
  all(): LocalReplica[] {
    return [...this.#replicas.values()];
  }

  /** The linked nodes that could hold a replica of a memory. */
  neighbours(name: string): string[] {
    const { peers, policy } = this.#dependencies;
    const links = peers.links().filter((it) => it.usable && !policy.refusal(it.peer, "hold", name));
    return [...new Set(links.map((it) => it.peer.id))];
  }

  keep(kind: string, manager: MemoryKind): Disposable & AsyncDisposable {
    if (this.#kinds.has(kind)) {
      throw new MycnetError(
        "duplicate_handler",
        `a handler for memories of kind "${kind}" is already registered`,
      );
    }
    const withdrawn = new AbortController();
    this.#kinds.set(kind, { ...manager, withdrawn: withdrawn.signal });
    const withdraw = async (): Promise<void> => {
      this.#kinds.delete(kind);
      const reason = new MycnetError(
        "closed",
        `this node no longer hosts memories of kind "${kind}"`,
      );
      withdrawn.abort(reason);
      const replicas = this.all().filter((it) => it.spec.kind === kind);
      await Promise.all(replicas.map((it) => this.#close(it, reason)));
    };
    return { [Symbol.dispose]: () => void withdraw(), [Symbol.asyncDispose]: withdraw };
  }

  /** Discards a replica, and saves it first if the node is stopping. */
  #close(local: LocalReplica, reason: MycnetError): Promise<void> {
    return local.end(reason, this.#closing.aborted ? () => this.suspension.save(local) : undefined);
  }

  /** Makes a saved replica the primary, unless the record has stopped naming it. */
  async revive({ record, manifest, load, claim, used }: Revival): Promise<void> {
    const manager = this.#managerOf(record.kind);
    const signal = anySignal(this.#stop.signal, manager.withdrawn);
    const id = this.#dependencies.host.id();
    using _place = this.#reserve(record.name, id);
    if (this.#replicas.has(record.name)) return;
    await using failing = new AsyncDisposableStack();
    const replica = failing.use(await manager.prepare(checkSpec(record), manifest.state));
    await load(replica, signal);
    await replica.rehearse?.();
    const claimed = await claim(id, signal);
    if (claimed === undefined) return;
    signal.throwIfAborted();
    failing.move();
    used();
    await this.#addReplica(claimed, id, replica, manifest.checkpoint).lead(claimed, {});
  }

  /**
   * Resumes the replicas that survived a reload. Only a kind whose state is just its bytes can do
   * this.
   */
  resume(kind: string, around: (name: string, bytes: Uint8Array) => Replica): void {
    for (const it of this.#retained.splice(0)) {
      if (it.record.kind !== kind) continue;
      this.#addReplica(it.record, it.id, around(it.record.name, it.bytes), it.checkpoint).resume();
    }
  }

  /** @param overwrites true to replace a memory of the same name and kind, even if it is in use. */
  async create(
    given: MemorySpec,
    replica: Replica,
    favourite?: string,
    overwrites = false,
  ): Promise<Primary> {
    const { host, self, records } = this.#dependencies;
    const { signal } = this.#stop;
    const spec = checkSpec(given);
    const id = host.id();
    using _place = this.#reserve(spec.name, id);
    await this.#replicas.get(spec.name)?.verify();
    const found = await records.read(spec.name, signal);
    const epoch = found.latest + 1;
    const saveOnStop = spec.saveOnStop ?? found.record?.saveOnStop ??
      this.#kinds.get(spec.kind)?.savesByDefault;
    const record = { ...spec, saveOnStop, epoch, version: epoch, primary: replicaName(self, id) };
    const isFree = overwrites && found.record?.kind === spec.kind ||
      await this.#isVacant(spec.name, found);
    if (!isFree || !await records.create(record, found, signal)) {
      throw new MycnetError("already_exists", `memory "${spec.name}" already exists`);
    }
    await this.#replicas.get(spec.name)?.end(
      new MycnetError("lease_lost", `"${spec.name}" was replaced`),
    );
    signal.throwIfAborted();
    return await this.#addReplica(record, id, replica).lead(record, { favourite });
  }

  async #isVacant(name: string, found: StoredRecord): Promise<boolean> {
    if (this.#replicas.has(name)) return false;
    return found.record ? await this.isLost(found) : !await this.#isForgotten(name, found.version);
  }

  /**
   * Asks a record's nodes for their replicas. A node that was removed has none.
   * @returns `departed` if the only silent nodes are ephemeral ones that other nodes have lost too.
   */
  async probe(record: MemoryRecord): Promise<"held" | "unreachable" | "departed" | "gone"> {
    const { ask, isRemoved, seemsToRun } = this.#dependencies;
    const { name, primary, backup } = record;
    const silent: ReplicaName[] = [];
    for (const holder of backup ? [primary, backup] : [primary]) {
      const { node, id } = holder;
      try {
        if (await ask(node, { do: "has", name, id }, this.#stop.signal)) {
          this.#departed.notePresent(record);
          return "held";
        }
      } catch {
        if (!isRemoved(node)) silent.push(holder);
      }
    }
    if (silent.length === 0) return "gone";
    if (silent.every((it) => it.ephemeral && !seemsToRun(it.node))) {
      return "departed";
    }
    this.#departed.notePresent(record);
    return "unreachable";
  }

  /** Whether both replicas in a record that was just read are gone, and it is still current. */
  async isLost({ record, revision }: StoredRecord): Promise<boolean> {
    if (record === undefined) return false;
    const state = await this.probe(record);
    const isGone = state === "departed" ? this.#departed.noteAbsent(record) : state === "gone";
    if (!isGone) return false;
    const { records } = this.#dependencies;
    const { signal } = this.#stop;
    const { name } = record;
    if (await this.#isForgotten(name, record.version)) return false;
    return (await records.read(name, signal)).revision === revision;
  }

  async failOver(name: string): Promise<void> {
    const { record: { backup } } = await this.find(name);
    if (
      backup && await this.#dependencies.ask(backup.node, { do: "take", name }, this.#stop.signal)
    ) {
      return;
    }
    throw new MycnetError("unavailable", `"${name}" has no backup to fail over to`);
  }

  async remove(name: string): Promise<void> {
    for (let isGone = false; !isGone;) {
      const { record, revision } = await this.find(name);
      isGone = await this.#dependencies.records.remove(record, revision, this.#stop.signal);
    }
    await this.#replicas.get(name)?.verify();
  }

  /** @throws `conflict` if a program would replace an intact region by an empty one after its removal. */
  async checkUnhosted(name: string): Promise<void> {
    const { ask, self } = this.#dependencies;
    const { record } = await this.find(name);
    const nodes = [...new Set([self.id, record.primary.node, ...this.neighbours(name)])];
    const isHost = (node: string) =>
      ask(node, { do: "hosts", name }, this.#stop.signal).catch(() => false);
    const answers = await Promise.all(nodes.map(isHost));
    const hosts = nodes.filter((_, at) => answers[at] === true).sort();
    if (hosts.length === 0 || await this.probe(record) !== "held") return;
    const message = `region "${name}" is still hosted by ${hosts.join(", ")}; nothing was changed`;
    throw new MycnetError("conflict", message, {
      remedy:
        "Deploy code without its hostRegion first. With --force, the hosts start it again, empty.",
    });
  }

  async list(): Promise<MemoryStatus[]> {
    const { ask, records } = this.#dependencies;
    const all = (await records.all()).sort((a, b) => a.name < b.name ? -1 : 1);
    return await Promise.all(all.map(async (record) => {
      const { primary, backup, isLoaded: _isLoaded, hasHadBackup: _hasHadBackup, ...rest } = record;
      const status = await ask(primary.node, { do: "status", name: rest.name }, this.#stop.signal)
        .then((it) => statusSchema.parse(it)).catch(() => undefined);
      // The record may name a backup that has stopped, and has only its file.
      const isAlone = status !== undefined && status.channel === undefined;
      return { ...rest, primary: primary.node, backup: isAlone ? undefined : backup?.node, status };
    }));
  }

  /** Answers a control message. */
  async answer(asker: Principal, question: ControlRequest): Promise<unknown> {
    const { policy, self } = this.#dependencies;
    const from = asker.id;
    if (from !== self.id && !["has", "later", "status"].includes(question.do)) {
      policy.demand(asker, "hold", question.name);
    }
    const local = this.#replicas.get(question.name);
    switch (question.do) {
      case "offer":
        if (this.departure === "stop") local?.declineSuccession(from);
        return this.#checkOffer(question);
      case "prepare":
        return await this.#prepare(from, question);
      case "settle":
      case "rehearse":
        if (local?.id !== question.id || local.record.primary.node !== from) {
          throw new MycnetError("unavailable", `"${self.id}" does not back up "${question.name}"`);
        }
        return await local[question.do]();
      case "has":
        return [local?.id, this.#preparing.get(question.name)].includes(question.id) ||
          this.suspension.has(question.id);
      case "later": {
        const known = local?.record ?? this.suspension.recordOf(question.name);
        return known !== undefined &&
          (known.version > question.version ||
            this.#dependencies.records.recovery < question.recovery);
      }
      case "want": {
        if (local?.leadership === undefined) return "absent";
        const refusal = this.#kinds.get(local.spec.kind)?.refuse?.(question, local);
        return refusal ?? await local.wantedBy(from, question.waits);
      }
      case "replace":
        return await local?.replace(from, question.id) ?? {};
      case "take":
        await local?.seize(`requested by "${from}"`);
        return local?.leadership !== undefined;
      case "status":
        return local?.leadership?.status();
      default:
        if (local === undefined) {
          throw new MycnetError("unavailable", `"${self.id}" does not hold "${question.name}"`);
        }
        return await this.#managerOf(local.spec.kind).answer?.(from, question, local);
    }
  }

  async [Symbol.asyncDispose](): Promise<void> {
    const reason = new MycnetError("closed", "this node is stopping or reloading");
    this.#stop.abort(reason);
    const { host } = this.#dependencies;
    // When the whole cluster stops, there is no node left to wait for.
    const last = Promise.withResolvers<void>();
    using _looking = host.every(50, () => {
      if (this.#replicas.keys().every((it) => this.neighbours(it).length === 0)) last.resolve();
    });
    await Promise.all([...this.#replicas.values()].map(async (local) => {
      if (this.#closing.aborted) {
        await raceTimeout(host, partingMs, Promise.race([local.secured(), last.promise]), () => {});
      } else if (local.retained !== undefined) this.#retained.push(local.retained);
      await this.#close(local, reason);
    }));
    await this.#watching;
  }

  /** Whether a reachable node knows a later record than the store. That node will write it back. */
  async #isForgotten(name: string, version: number): Promise<boolean> {
    const { ask, self } = this.#dependencies;
    const question = { do: "later", name, version, recovery: 0 } as const;
    const answers = [self.id, ...this.neighbours(name)]
      .map((node) => ask(node, question, this.#stop.signal).catch(() => false));
    return (await Promise.all(answers)).includes(true);
  }

  #checkOffer({ name, kind, bytes = 0 }: ControlRequest & { do: "offer" }): Acceptance {
    const manager = this.#managerOf(kind);
    this.#checkStaying();
    if (!this.#replicas.has(name)) manager.checkRoom?.({ name, kind, bytes });
    return { hasStore: this.suspension.canSave };
  }

  #checkStaying(): void {
    if (this.departure !== undefined) {
      throw new MycnetError("unavailable", "the node is stopping, draining or leaving");
    }
  }

  /** Returns true if the new replica rehearses. */
  async #prepare(
    from: string,
    { name, id, epoch }: ControlRequest & { do: "prepare" },
  ): Promise<boolean> {
    using _place = this.#reserve(name, id);
    const { record } = await this.find(name);
    if (record.primary.node !== from || record.epoch !== epoch) {
      throw new MycnetError("lease_lost", `"${from}" is not the primary of "${name}"`);
    }
    // A backup that could not write the record could not take over.
    const { self, records } = this.#dependencies;
    if (self.type !== "sclerotia") await records.checkWritable(name, this.#stop.signal);
    // An earlier replica may not have noticed yet that it was replaced.
    const former = this.#replicas.get(name);
    if (former?.id !== record.backup?.id) {
      await former?.decide("its primary is starting a new backup");
    }
    await former?.verify();
    if (this.#replicas.has(name)) {
      throw new MycnetError("already_exists", `"${self.id}" holds "${name}" already`);
    }
    const spec = checkSpec(record);
    const local = this.#addReplica(record, id, await this.#admit(spec).prepare(spec));
    try {
      this.#admit(spec); // The node or the kind's plugin may have begun to stop meanwhile.
      local.follow(record);
      return local.replica.rehearse !== undefined;
    } catch (error) {
      await local.end(new MycnetError("closed", "this replica cannot become the backup"));
      throw error;
    }
  }

  /** Returns the manager of a new replica. @throws if this node takes none. */
  #admit({ kind, name, saveOnStop }: MemorySpec): MemoryKind {
    if (saveOnStop && kind !== "region") this.suspension.checkCanSave();
    const manager = this.#managerOf(kind);
    if (!manager.isRequested?.(name)) this.#checkStaying();
    return manager;
  }

  #managerOf(kind: string): RegisteredKind {
    this.#stop.signal.throwIfAborted();
    const manager = this.#kinds.get(kind);
    if (manager !== undefined) return manager;
    throw new MycnetError(
      "plugin_missing",
      `the node has no plugin for memories of kind "${kind}"`,
    );
  }

  #reserve(name: string, id: string): Disposable {
    if (this.#preparing.has(name)) {
      throw new MycnetError("already_exists", `a replica of "${name}" is already being created`);
    }
    if (this.#replicas.size + this.#preparing.size >= maxReplicas) {
      throw new MycnetError("overloaded", `a node can hold at most ${maxReplicas} memories`);
    }
    this.#preparing.set(name, id);
    return { [Symbol.dispose]: () => void this.#preparing.delete(name) };
  }

  #addReplica(record: MemoryRecord, id: string, replica: Replica, checkpoint = 0): LocalReplica {
    const leads = () => this.#dependencies.host.emit(rolesChanged, record.name);
    const gone = () => void this.#replicas.delete(record.name);
    const local = new LocalReplica(this.#dependencies, {
      record,
      id,
      replica,
      checkpoint,
      leads,
      gone,
    });
    this.#replicas.set(record.name, local);
    return local;
  }

  /** Reads a record. @throws `not_found`, `no_quorum`. */
  async find(name: string): Promise<StoredRecord & { record: MemoryRecord }> {
    const { record, ...rest } = await this.#dependencies.records.read(name, this.#stop.signal);
    if (record !== undefined) return { record, ...rest };
    throw new MycnetError("not_found", `unknown memory "${name}"`, {
      remedy: "`mycnet memory` lists the memories.",
    });
  }
}
