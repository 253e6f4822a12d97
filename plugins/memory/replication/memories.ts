/** Creates this node's replicas, and answers other nodes' requests about them. */
import type { Principal } from "@mycnet/protocols/identity";
import type { MemorySpec, MemoryStatus, Primary, Replica } from "../../../core/contracts/memory.ts";
import { MycnetError } from "../../../core/kernel/errors.ts";
import { atMost, topic } from "../../../core/kernel/host.ts";
import { Holding, type Remains } from "./holding.ts";
import type { Leadership, Parts } from "./leadership.ts";
import { type Question, statusSchema } from "./questions.ts";
import { checkSpec, type MemoryRecord, type StoredRecord } from "./records.ts";

/** Maximum replicas on one node. */
const maxReplicas = 256;
/** How long a stopping node waits for a backup of a memory that only it has. */
const partingMs = 5000;

/** Emitted with a memory's name when its record changes, or this node becomes its primary. */
export const rolesChanged = topic<string>("memory.roles");

type Prepare = (spec: MemorySpec) => Replica | Promise<Replica>;

/** Manages this node's replicas. Undocumented methods are described on `Replication`. */
export class Memories implements AsyncDisposable {
  readonly #parts: Parts;
  readonly #remains: Remains[];
  readonly #closing: AbortSignal;
  readonly #kinds = new Map<string, Prepare>();
  readonly #holdings = new Map<string, Holding>();
  /** The ids of replicas that are being created, by name. */
  readonly #coming = new Map<string, string>();
  readonly #stop = new AbortController();
  readonly #watching: Promise<void>;

  /**
   * @param remains The replicas that one instance passes to the next across a reload.
   * @param closing Aborts if the node is stopping instead of reloading.
   */
  constructor(parts: Parts, remains: Remains[], closing: AbortSignal) {
    this.#parts = parts;
    this.#remains = remains;
    this.#closing = closing;
    this.#watching = parts.records.watch((names = [...this.#holdings.keys()]) => {
      for (const name of names) {
        void this.#holdings.get(name)?.verify();
        parts.host.emit(rolesChanged, name);
      }
    }, this.#stop.signal);
  }

  /** This node's replica of a memory. */
  holding(name: string): Holding | undefined {
    return this.#holdings.get(name);
  }

  /** The memories of which this node is the primary. */
  led(): [name: string, leadership: Leadership][] {
    return [...this.#holdings].flatMap(([name, it]) =>
      it.leadership ? [[name, it.leadership]] : []
    );
  }

  /** The name of a memory that would be lost with this node, if any. */
  onlyHere(): string | undefined {
    return this.#holdings.values().find((it) => it.isAlone)?.spec.name;
  }

  keep(kind: string, prepare: Prepare): Disposable {
    if (this.#kinds.has(kind)) {
      throw new MycnetError(
        "duplicate_handler",
        `a handler for memories of kind "${kind}" is already registered`,
      );
    }
    this.#kinds.set(kind, prepare);
    return {
      [Symbol.dispose]: () => {
        this.#kinds.delete(kind);
        const reason = new MycnetError(
          "closed",
          `this node no longer hosts memories of kind "${kind}"`,
        );
        for (const it of this.#holdings.values()) if (it.spec.kind === kind) void it.end(reason);
      },
    };
  }

  /**
   * Resumes the replicas that survived a reload. Only a kind whose state is just its bytes can do
   * this.
   */
  resume(kind: string, around: (name: string, bytes: Uint8Array) => Replica): void {
    for (const it of this.#remains.splice(0)) {
      if (it.record.kind !== kind) continue;
      this.#hold(it.record, it.id, around(it.record.name, it.bytes)).resume(it);
    }
  }

  async create(given: MemorySpec, replica: Replica, favourite?: string): Promise<Primary> {
    const { host, self, records } = this.#parts;
    const { signal } = this.#stop;
    const spec = checkSpec(given);
    const id = host.id();
    using _place = this.#reserve(spec.name, id);
    await this.#holdings.get(spec.name)?.verify();
    const found = await records.read(spec.name, signal);
    const epoch = found.latest + 1;
    const record = { ...spec, epoch, version: epoch, primary: { node: self.id, id } };
    const isFree = !this.#holdings.has(spec.name) &&
      (found.record
        ? await this.isLost(found)
        : !await this.#isForgotten(spec.name, found.version));
    if (!isFree || !await records.create(record, found, signal)) {
      throw new MycnetError("already_exists", `memory "${spec.name}" already exists`);
    }
    signal.throwIfAborted();
    return await this.#hold(record, id, replica).lead(record, { favourite });
  }

  /**
   * Whether both nodes in a record say that they lack their replicas, and the record is still
   * current.
   */
  async isLost({ record, revision }: StoredRecord): Promise<boolean> {
    if (record === undefined) return false;
    const { ask, records } = this.#parts;
    const { signal } = this.#stop;
    const { name, primary, backup } = record;
    for (const { node, id } of backup ? [primary, backup] : [primary]) {
      if (await ask(node, { do: "has", name, id }, signal).catch(() => true)) return false;
    }
    if (await this.#isForgotten(name, record.version)) return false;
    return (await records.read(name, signal)).revision === revision;
  }

  async failOver(name: string): Promise<void> {
    const { record: { backup } } = await this.#find(name);
    if (backup && await this.#parts.ask(backup.node, { do: "take", name }, this.#stop.signal)) {
      return;
    }
    throw new MycnetError("unavailable", `"${name}" has no backup to fail over to`);
  }

  async remove(name: string): Promise<void> {
    for (let isGone = false; !isGone;) {
      const { record, revision } = await this.#find(name);
      isGone = await this.#parts.records.remove(record, revision, this.#stop.signal);
    }
    await this.#holdings.get(name)?.verify();
  }

  async list(): Promise<MemoryStatus[]> {
    const { ask, records } = this.#parts;
    const all = (await records.all()).sort((a, b) => a.name < b.name ? -1 : 1);
    return await Promise.all(all.map(async ({ primary, backup, ...rest }) => {
      const status = await ask(primary.node, { do: "status", name: rest.name }, this.#stop.signal)
        .then((it) => statusSchema.parse(it)).catch(() => undefined);
      return { ...rest, primary: primary.node, backup: backup?.node, status };
    }));
  }

  /** Answers a control message. */
  async answer(asker: Principal, question: Question): Promise<unknown> {
    const { policy, self } = this.#parts;
    const from = asker.id;
    if (from !== self.id && !["has", "later", "status"].includes(question.do)) {
      policy.demand(asker, "hold", question.name);
    }
    const holding = this.#holdings.get(question.name);
    switch (question.do) {
      case "offer":
        return void this.#keeper(question.kind);
      case "prepare":
        return await this.#prepare(from, question);
      case "has":
        return [holding?.id, this.#coming.get(question.name)].includes(question.id);
      case "later":
        return holding !== undefined &&
          (holding.record.version > question.version ||
            this.#parts.records.recovery < question.recovery);
      case "want":
        return await holding?.wantedBy(from, question.waits) ?? "absent";
      case "take":
        await holding?.seize(`requested by "${from}"`);
        return holding?.leadership !== undefined;
      case "status":
        return holding?.leadership?.status();
    }
  }

  async [Symbol.asyncDispose](): Promise<void> {
    const reason = new MycnetError("closed", "this node is stopping or reloading");
    this.#stop.abort(reason);
    const { host } = this.#parts;
    // When the whole cluster stops, there is no node left to wait for.
    const last = Promise.withResolvers<void>();
    using _looking = host.every(50, () => {
      if (this.#holdings.keys().every((it) => this.#neighbours(it).length === 0)) last.resolve();
    });
    await Promise.all([...this.#holdings.values()].map(async (holding) => {
      if (this.#closing.aborted) {
        await atMost(host, partingMs, Promise.race([holding.secured(), last.promise]), () => {});
      } else if (holding.remains !== undefined) this.#remains.push(holding.remains);
      await holding.end(reason);
    }));
    await this.#watching;
  }

  /** Whether a reachable node knows a later record than the store. That node will write it back. */
  async #isForgotten(name: string, version: number): Promise<boolean> {
    const { ask, self } = this.#parts;
    const question = { do: "later", name, version, recovery: 0 } as const;
    const answers = [self.id, ...this.#neighbours(name)]
      .map((node) => ask(node, question, this.#stop.signal).catch(() => false));
    return (await Promise.all(answers)).includes(true);
  }

  /** The linked nodes that could hold a replica of a memory. */
  #neighbours(name: string): string[] {
    const { peers, policy } = this.#parts;
    const links = peers.links().filter((it) => it.usable && !policy.refusal(it.peer, "hold", name));
    return [...new Set(links.map((it) => it.peer.id))];
  }

  async #prepare(from: string, { name, id, epoch }: Question & { do: "prepare" }): Promise<void> {
    using _place = this.#reserve(name, id);
    const { record } = await this.#find(name);
    if (record.primary.node !== from || record.epoch !== epoch) {
      throw new MycnetError("lease_lost", `"${from}" is not the primary of "${name}"`);
    }
    // A backup that could not write the record could not take over.
    const { self, records } = this.#parts;
    if (self.type !== "sclerotia") await records.checkWritable(name, this.#stop.signal);
    // An earlier replica may not have noticed yet that it was replaced.
    const former = this.#holdings.get(name);
    if (former?.id !== record.backup?.id) {
      await former?.decide("its primary is starting a new backup");
    }
    await former?.verify();
    if (this.#holdings.has(name)) {
      throw new MycnetError("already_exists", `"${self.id}" holds "${name}" already`);
    }
    const spec = checkSpec(record);
    const holding = this.#hold(record, id, await this.#keeper(spec.kind)(spec));
    try {
      this.#keeper(spec.kind); // The kind's plugin may have stopped meanwhile.
      holding.follow(record);
    } catch (error) {
      await holding.end(new MycnetError("closed", "this replica cannot become the backup"));
      throw error;
    }
  }

  #keeper(kind: string): Prepare {
    this.#stop.signal.throwIfAborted();
    const prepare = this.#kinds.get(kind);
    if (prepare !== undefined) return prepare;
    throw new MycnetError(
      "plugin_missing",
      `the node has no plugin for memories of kind "${kind}"`,
    );
  }

  #reserve(name: string, id: string): Disposable {
    if (this.#coming.has(name)) {
      throw new MycnetError("already_exists", `a replica of "${name}" is already being created`);
    }
    if (this.#holdings.size + this.#coming.size >= maxReplicas) {
      throw new MycnetError("overloaded", `a node can hold at most ${maxReplicas} memories`);
    }
    this.#coming.set(name, id);
    return { [Symbol.dispose]: () => void this.#coming.delete(name) };
  }

  #hold(record: MemoryRecord, id: string, replica: Replica): Holding {
    const leads = () => this.#parts.host.emit(rolesChanged, record.name);
    const gone = () => void this.#holdings.delete(record.name);
    const holding = new Holding(this.#parts, { record, id, replica, leads, gone });
    this.#holdings.set(record.name, holding);
    return holding;
  }

  async #find(name: string): Promise<{ record: MemoryRecord; revision: number }> {
    const { record, revision } = await this.#parts.records.read(name, this.#stop.signal);
    if (record !== undefined) return { record, revision };
    throw new MycnetError("not_found", `unknown memory "${name}"`, {
      remedy: "`mycnet memory` lists the memories.",
    });
  }
}
