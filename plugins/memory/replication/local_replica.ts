/**
 * The life cycle of one replica on this node.
 *
 * A backup follows one channel. When that channel ends, for any reason, the record decides: the
 * backup takes over if the record names it, and is discarded otherwise. A primary has a leadership.
 * When that ends, the replica is discarded, unless it has swapped roles with its backup. A replica
 * that survives a reload has also lost its channel, and the record decides in the same way.
 */
import { promoteBackup } from "@mycnet/protocols/pages";
import {
  errorFields,
  type Logger,
  type MemorySpec,
  MycnetError,
  raceTimeout,
  type Replica,
  textOf,
  tookOver,
} from "../../../core/mod.ts";
import { channelId, Leadership, type LeadershipSetup } from "./leadership.ts";
import { answerMs, type Prospect, type Replacement } from "./control_messages.ts";
import type { ReplicationDependencies } from "./dependencies.ts";
import type { MemoryRecord } from "./records.ts";

/** How long after its request a node counts as a standby for the memory. */
const waitsMs = 5000;
/** How long a reloaded backup waits, so that its primary can continue first. */
const primaryGraceMs = 1000;

/** The state of a replica that survives a reload. */
export interface RetainedReplica {
  readonly id: string;
  readonly bytes: Uint8Array;
  readonly checkpoint: number;
  readonly record: MemoryRecord;
}

export interface LocalReplicaSetup {
  readonly record: MemoryRecord;
  readonly id: string;
  readonly replica: Replica;
  /** The number of the last checkpoint that it has. */
  readonly checkpoint: number;
  /** Called when the replica has become the primary. */
  leads(): void;
  /** Called when the replica has been discarded and disposed of. */
  gone(): void;
}

/** Manages one replica on this node, as backup or primary, until it is discarded. */
export class LocalReplica {
  readonly id: string;
  readonly replica: Replica;
  readonly #dependencies: ReplicationDependencies;
  readonly #setup: LocalReplicaSetup;
  readonly #log: Logger;
  readonly #over = new AbortController();
  #leadership: Leadership | undefined;
  #record: MemoryRecord;
  #isStarted = false;
  #following: { readonly node: string; readonly channel: Disposable } | undefined;
  #checkpoint: number;
  /** The call of `Replica.settle` for the next rehearsal. */
  #settling: Promise<void> | undefined;
  #deciding: Promise<void> | undefined;
  #ending: Promise<void> | undefined;
  #moving: Promise<void> | undefined;
  /** True once this node, which is stopping, has declined to succeed its primary. */
  #hasDeclinedSuccession = false;
  /** When a standby node was last known to be the backup, or was tried as the backup. */
  #standbyMs = -Infinity;

  constructor(dependencies: ReplicationDependencies, setup: LocalReplicaSetup) {
    this.#dependencies = dependencies;
    this.#setup = setup;
    this.#record = setup.record;
    this.#checkpoint = setup.checkpoint;
    ({ id: this.id, replica: this.replica } = setup);
    this.#log = dependencies.host.log.with({ memory: this.spec.name });
  }

  get spec(): MemorySpec {
    return this.record;
  }

  /** The leadership, while this replica is the primary. */
  get leadership(): Leadership | undefined {
    return this.#isStarted && !this.#leadership?.signal.aborted ? this.#leadership : undefined;
  }

  /** Aborts when the replica is discarded. */
  get discarded(): AbortSignal {
    return this.#over.signal;
  }

  /** True while this replica has neither a primary nor a backup. */
  get isAlone(): boolean {
    return this.#following === undefined && !this.#leadership?.isBacked;
  }

  /** The latest known record of the epoch in which this replica last led or followed. */
  get record(): MemoryRecord {
    return this.#leadership?.signal.aborted === false ? this.#leadership.record : this.#record;
  }

  /** The number of the last checkpoint that it has. */
  get checkpoint(): number {
    return Math.max(this.#checkpoint, this.#leadership?.number ?? 0);
  }

  /** The state to carry over a reload. Undefined once the replica is discarded. */
  get retained(): RetainedReplica | undefined {
    if (this.#over.signal.aborted) return undefined;
    const { id, record, checkpoint, replica: { bytes } } = this;
    return { id, bytes, checkpoint, record };
  }

  /** Continues after a reload. */
  resume(): void {
    const { node, id } = this.record.primary;
    const decide = () => void this.decide("this node has reloaded");
    this.#following = { node, channel: this.#dependencies.host.after(primaryGraceMs, decide) };
    if (id === this.id) decide();
  }

  /** Waits while this is the only copy and a backup may still be found. Never rejects. */
  async secured(): Promise<void> {
    await this.#deciding;
    await this.leadership?.secured().catch(() => {});
  }

  /** Starts applying the checkpoints of the record's primary. */
  follow(record: MemoryRecord): void {
    const { primary: { node }, epoch } = this.#record = record;
    const { replica } = this;
    const channel = this.#dependencies.exchange.accept(node, channelId(this.id, epoch), {
      get bytes() {
        replica.accessed?.();
        return replica.bytes;
      },
      applied: (checkpoint, attachment) => {
        this.#checkpoint = checkpoint;
        try {
          this.replica.applied?.(checkpoint, attachment);
        } catch (error) {
          void this.#fail(error);
          throw error;
        }
      },
      lost: (reason) => void this.decide(reason),
    });
    this.#following = { node, channel };
  }

  /** Becomes the primary, as the record says. @throws the replica's error, after discarding it. */
  async lead(
    record: MemoryRecord,
    hints: Pick<LeadershipSetup, "favourite" | "suspect">,
  ): Promise<Leadership> {
    this.#over.signal.throwIfAborted();
    this.#record = record;
    const leadership: Leadership = this.#leadership = new Leadership(this.#dependencies, {
      ...hints,
      record,
      replica: this.replica,
      checkpoint: this.#checkpoint,
      deposed: (now) => {
        this.#checkpoint = leadership.number;
        this.#record = leadership.record;
        this.#log.info("This node is no longer the primary of a memory.", {
          by: now?.primary.node,
        });
        if (now?.backup?.id === this.id) this.follow(now);
        else void this.end(leadership.signal.reason);
      },
    });
    this.#isStarted = false;
    try {
      await leadership.begin();
    } catch (error) {
      await this.#fail(error);
      throw error;
    }
    this.#isStarted = true;
    this.#setup.leads();
    return leadership;
  }

  /** On a backup: stops acknowledging, then takes over or is discarded. Never rejects. */
  async decide(reason: string): Promise<void> {
    const following = this.#following;
    if (following !== undefined) {
      this.#following = undefined;
      following.channel[Symbol.dispose]();
      this.#deciding = this.#takeOver(following.node, reason).catch((error) => this.#fail(error));
    }
    await this.#deciding;
  }

  /**
   * On a backup: takes over from a primary that may be healthy. The record is changed first, or the
   * primary would notice and continue alone. Checkpoints acknowledged in between are applied, so
   * nothing is lost.
   */
  async seize(reason: string): Promise<void> {
    const { records } = this.#dependencies;
    await records.change(this.record, (it) => promoteBackup(it, this.id), this.#over.signal);
    await this.decide(reason);
  }

  /**
   * Checks a changed record, and discards the replica if it no longer has a role. Never rejects.
   */
  async verify(): Promise<void> {
    await this.#leadership?.verify();
    if (this.#following !== undefined) {
      const found = await this.#dependencies.records.change(
        this.record,
        () => undefined,
        this.#over.signal,
      )
        .catch(() => undefined);
      const { epoch, version } = this.record;
      if (found === undefined) await this.decide("it was removed");
      else if (found.epoch === epoch && found.version > version) this.#record = found;
    }
    await this.#ending;
  }

  /**
   * Handles another node's request for the memory. A node that `waits` is made the backup
   * meanwhile.
   */
  async wantedBy(node: string, waits: boolean): Promise<Prospect> {
    const { leadership, replica } = this;
    const { host } = this.#dependencies;
    if (leadership === undefined) return "absent";
    if (waits) leadership.search.addStandby(node);
    if (replica.idle) {
      this.#moving ??= leadership.moveBackup(node)
        .then(() => replica.idle ? leadership.handOver() : undefined)
        .finally(() => this.#moving = undefined);
      await raceTimeout(host, answerMs, this.#moving, () => {});
      return "coming";
    }
    if (leadership.search.mustOfferFirst(node)) await leadership.search.offer([node]);
    if (!leadership.suitsAsBackup(node)) return "busy";
    const isDue = host.now() - this.#standbyMs > waitsMs && !leadership.isRecruiting;
    if (waits && (isDue || leadership.backup === node)) this.#standbyMs = host.now();
    if (waits && isDue) {
      leadership.recruitBackup(node)
        .catch((error) =>
          this.#log.debug("Failed to make a standby node the backup.", errorFields(error))
        )
        .finally(() => this.#standbyMs = host.now());
    }
    return "busy";
  }

  /** Notes that this node, which is stopping, declines a node's offer of the memory. */
  declineSuccession(node: string): void {
    this.#hasDeclinedSuccession ||= node === this.#following?.node;
  }

  /** Handles the request of a departing node to replace its replica. */
  async replace(node: string, id: string): Promise<Replacement> {
    // A program is opening the memory, perhaps on that very node.
    if (this.#moving !== undefined) return {};
    return await this.leadership?.replace(node, id) ?? {};
  }

  /** Starts `Replica.settle`, or waits on for it. Returns true if it is done. */
  async settle(): Promise<boolean> {
    this.#settling ??= this.#asBackup(() => this.replica.settle?.(this.record.epoch));
    const settled = this.#settling.then(() => true);
    return await raceTimeout(this.#dependencies.host, answerMs, settled, () => false);
  }

  async rehearse(): Promise<void> {
    this.#settling = undefined;
    await this.#asBackup(() => this.replica.rehearse?.());
  }

  /** Runs a step of a backup. A failure discards it, unless it may have become the last copy. */
  async #asBackup(step: () => Promise<void> | undefined): Promise<void> {
    if (this.#following === undefined) {
      throw new MycnetError("unavailable", `this node no longer backs up "${this.spec.name}"`);
    }
    try {
      await step();
    } catch (error) {
      if (this.#following !== undefined) void this.#fail(error);
      throw error;
    }
  }

  /**
   * Discards the replica. Never rejects.
   * @param save runs once its role has ended, and before it is disposed of.
   */
  end(reason: MycnetError, save?: () => Promise<void>): Promise<void> {
    return this.#ending ??= this.#end(reason, save);
  }

  async #takeOver(from: string, reason: string): Promise<void> {
    if (this.#wouldOutdateSavedCopy) return await this.end(new MycnetError("closed", reason));
    const { epoch } = this.record;
    const record = await this.#dependencies.records.change(this.record, (it) => {
      // A replica that is not named rewrites the record unchanged, which fences a dead primary's
      // late write naming it.
      if (it.primary.id !== this.id) return promoteBackup(it, this.id) ?? it;
      // Never lead an epoch twice: its backup may lack the last checkpoints.
      return it.epoch > epoch ? undefined : { ...it, epoch: epoch + 1, backup: undefined };
    }, this.#over.signal);
    if (record?.primary.id !== this.id) return await this.end(new MycnetError("closed", reason));
    this.#dependencies.host.mark?.("memory.takenOver");
    const leadership = await this.lead(record, { suspect: from });
    this.#log.info("This node took over as the primary of a memory.", {
      from,
      epoch: record.epoch,
      reason,
    });
    leadership.tell("memory_taken_over");
    this.#dependencies.host.emit(tookOver, {
      from,
      kind: "regions",
      name: record.name,
      tentative: true,
    });
  }

  /** A primary without a successor saves its replica, whereas this one ends with its node's stop. */
  get #wouldOutdateSavedCopy(): boolean {
    const { self, hasStore } = this.#dependencies;
    const isFleeting = self.ephemeral === true || hasStore === false;
    return isFleeting && this.#hasDeclinedSuccession && this.record.saveOnStop === true;
  }

  async #fail(error: unknown): Promise<void> {
    if (!this.#over.signal.aborted) this.#log.error("Replica failed.", errorFields(error));
    await this.end(new MycnetError("closed", textOf(error)));
  }

  async #end(reason: MycnetError, save?: () => Promise<void>): Promise<void> {
    this.#record = this.record;
    this.#over.abort(reason);
    this.#following?.channel[Symbol.dispose]();
    this.#following = undefined;
    this.#leadership?.end(reason);
    if (save !== undefined) await save();
    try {
      await this.replica[Symbol.asyncDispose]();
    } catch (error) {
      this.#log.error("Failed to dispose of a replica.", errorFields(error));
    }
    this.#setup.gone();
  }
}
