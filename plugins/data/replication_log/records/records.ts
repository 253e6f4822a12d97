/**
 * This node's view of a log's records in the coordination store. A watch keeps it current.
 *
 * The keys are:
 * - `<log>/<shard>`: a shard's members and epoch. After a resharding, `<log>/<generation>.<shard>`.
 * - `<log>/@<node>`: a host and its location.
 * - `<log>/drop`: the _drop record_. It names the log's current generation.
 * - Other keys of the log's user, such as `<log>/schemas`. A drop deletes them too.
 *
 * The view may be stale, so a shard's record is written by compare-and-set. The write is also
 * _fenced_: it fails if this node has missed a change of the drop record, a new cluster format, or
 * a _recovery_, which is a restore of the coordination store from a backup.
 *
 * A _revision_ is the store's count of a key's last write, which compare-and-set uses. A _version_
 * is inside a shard's record, and orders its records even across a recovery.
 *
 * Most public members without a comment implement `LayoutRoutes`, which describes them.
 */
import { defined, encode } from "@mycnet/protocols/codec";
import { recoveryMark } from "@mycnet/protocols/coordination/commands";
import type { ShardHost, ShardRecord } from "@mycnet/protocols/replication";
import { z } from "zod";
import {
  backOff,
  boundedInt,
  type Coordination,
  errorFields,
  type Host,
  logLimits,
  shardsTable,
  type TableChanges,
  type TableComparison,
  type TableRange,
} from "../../../../core/mod.ts";
import { readRebuild } from "../../../shared/backup/rebuild_record.ts";
import { decodeFloor, floorRecord } from "../../../shared/backup/records.ts";
import { decodeFormat, formatRecord, oldestFormat } from "../../../shared/node/cluster_format.ts";
import {
  layoutId,
  type LayoutRoutes,
  type ReshardPlan,
  shardKey,
  type ShardLayout,
} from "../../../shared/shards/layout.ts";
import { dropKey } from "../../../shared/shards/log_generation.ts";
import { shardIn } from "../../../shared/shards/placement.ts";
import { decodeDrop, type DropRecord, hasEnded, isLive, neverDropped } from "./generations.ts";
import { parseRecord } from "./parse.ts";
import { maxBatchRecords } from "./record_batch.ts";
import type { RecordWriter } from "./record_writer.ts";
import { describeShard } from "./status.ts";

const table = shardsTable;
/** The part of a shard's key after `<log>/`. */
const shardKeyPattern = /^(?:(?<layout>\d{1,16})\.)?(?<shard>\d{1,4})$/;
const retries = { initial: 50, cap: 1000, least: 0.5 };

const id = boundedInt(1);
const recordSchema = z.object({
  version: id,
  epoch: id,
  epochOffset: id.optional(),
  lineage: id,
  members: z.array(z.object({ node: z.string(), copy: id, lost: z.boolean().optional() })).min(1),
  peak: id,
  shards: id.max(logLimits.shards),
  durability: z.enum(["disk", "memory"]),
  handover: id.optional(),
  preferred: z.string().optional(),
  leaderTurn: boundedInt(0).optional(),
  restored: z.boolean().optional(),
  unverified: z.boolean().optional(),
  doubted: z.boolean().optional(),
  unused: z.boolean().optional(),
  unrecorded: z.boolean().optional(),
  abandoned: z.boolean().optional(),
});
/** The stored record of a partitioned log names its number of shards differently. */
const partitionedSchema = z.lazy(() =>
  recordSchema.omit({ shards: true }).extend({ partitionedShards: recordSchema.shape.shards })
    .transform(({ partitionedShards, ...rest }) => ({
      ...rest,
      shards: partitionedShards,
      partitioned: true,
    }))
);
const hostSchema = z.object({
  datacenter: z.string().optional(),
  rack: z.string().optional(),
  machine: z.string().optional(),
  ephemeral: z.boolean().optional(),
});

/** Caches each record's encoding, because a host also saves every record in its journal. */
const encodings = new WeakMap<ShardRecord, Uint8Array>();

/** Decodes a shard's record. Returns undefined for anything else. */
export function decodeRecord(bytes: Uint8Array): ShardRecord | undefined {
  const record = parseRecord(recordSchema, bytes) ?? parseRecord(partitionedSchema, bytes);
  if (record !== undefined) encodings.set(record, bytes.slice());
  return record;
}

/** Encodes a shard's record. */
export function encodeRecord(record: ShardRecord): Uint8Array {
  return encodings.getOrInsertComputed(record, () => {
    const { partitioned, shards, ...rest } = record;
    return encode(defined(partitioned ? { ...rest, partitionedShards: shards } : record));
  });
}

/** The records of one generation's shards, by their numbers. An undecodable one is undefined. */
type ShardEntries = Map<number, { record: ShardRecord | undefined; revision: number }>;

/**
 * One log's records. It shows the shards of the serving generation. During a resharding, a second
 * view is _pinned_ to the new generation's layout.
 */
export class LogRecords implements LayoutRoutes {
  readonly name: string;
  partitioned = false;
  readonly #pinned: ShardLayout | undefined;
  /** By `layoutId`: the number of a generation that resharding has made, and 0 for any other. */
  readonly #entriesByLayout = new Map<number, ShardEntries>();
  readonly #host: Host;
  readonly #store: Coordination;
  readonly #writer: RecordWriter;
  readonly #listeners = new Set<() => void>();
  /** The element of `#entriesByLayout` that this view shows. */
  #shownEntries: ShardEntries;
  #hosts: readonly ShardHost[] = [];
  #shardCount: number | undefined;
  #drop = neverDropped;
  #dropRevision = 0;
  #isNotifyDue = false;
  #isWatched = false;
  /** True once the first snapshot of the log's keys has arrived. */
  #hasView = false;
  /** Undefined until `setRecovery` is first called. */
  #recovery: number | undefined;
  /** 0 unless `watchEpochFloor` was called, and then undefined until that watch has answered. */
  #epochFloor: number | undefined = 0;
  /** Undefined until `setFormat` is first called. */
  #format: { readonly value: number; readonly revision: number } | undefined;

  /** @param pinned the layout whose shards it shows, whether that serves or not. */
  constructor(
    host: Host,
    store: Coordination,
    name: string,
    writer: RecordWriter,
    pinned?: ShardLayout,
  ) {
    this.#pinned = pinned;
    this.#shownEntries = this.#entriesOf(layoutId(pinned));
    this.#host = host;
    this.#writer = writer;
    this.#store = store;
    this.name = name;
  }

  /** True once the records, the latest recovery and the cluster's format are known. */
  get isLoaded(): boolean {
    return this.#hasView && this.#recovery !== undefined && this.#format !== undefined &&
      this.#epochFloor !== undefined;
  }

  /** True once it is known which hosts and shards the log has. */
  get hasView(): boolean {
    return this.#hasView;
  }

  /** The number above which a restore has raised the epochs; 0 if none has. */
  get epochFloor(): number {
    return this.#epochFloor ?? 0;
  }

  /** The cluster's format. Until that is known, the oldest in which shards are hosted. */
  get format(): number {
    return this.#format?.value ?? oldestFormat;
  }

  /** True while the cluster's format is too old for hosting shards. */
  get awaitsRaise(): boolean {
    return this.format < oldestFormat;
  }

  /** The revision of the latest recovery of the store; 0 if there was none. */
  get recovery(): number {
    return this.#recovery ?? 0;
  }

  /** The registered hosts. The array is replaced when they change. */
  get hosts(): readonly ShardHost[] {
    return this.#hosts;
  }

  get shards(): number | undefined {
    return this.#shardCount;
  }

  get drop(): DropRecord {
    return this.#drop;
  }

  /** The layout of this view's shards, if resharding has made them. */
  get layout(): ShardLayout | undefined {
    return this.#pinned ?? this.#drop.layout;
  }

  get plan(): ReshardPlan | undefined {
    return this.#drop.plan;
  }

  /** The `leaderTurn` of the generation that serves, even if this view is pinned to another. */
  get servingLeaderTurn(): number | undefined {
    return this.#entriesByLayout.get(layoutId(this.#drop.layout))?.get(0)?.record?.leaderTurn;
  }

  /** True while the store has records of shards that a switch or a cancelled plan has left. */
  get hasEndedGenerations(): boolean {
    return this.#endedKeys().length > 0;
  }

  /** For how long no record of any log has changed, in ms. */
  get quietMs(): number {
    return this.#writer.quietMs;
  }

  /** True if any shard has a record that is known to be its latest. */
  get hasConfirmed(): boolean {
    return this.#shownEntries.values().some(({ record }) => record && !this.isUnconfirmed(record));
  }

  /** Returns a shard's record. */
  get(shard: number): ShardRecord | undefined {
    return this.#shownEntries.get(shard)?.record;
  }

  /**
   * True if the store may have lost a later record than this one. Versions and the store's
   * revisions are comparable: a record written after a recovery has a version above it (see
   * `versionAfter`).
   */
  isUnconfirmed(record: ShardRecord): boolean {
    return record.restored === true || record.version < this.recovery;
  }

  /** True if the log may have had shards whose records a restore of the store has lost. */
  async mayLackRecords(signal: AbortSignal): Promise<boolean> {
    // A drop or a resharding since then has made the shards new.
    if (this.recovery === 0 || this.#dropRevision > this.recovery) return false;
    const isRebuilt = await readRebuild(this.#store, this.#host.wallTime(), signal);
    return isRebuilt(this.name);
  }

  shardOf(key: string): number | undefined {
    return this.#shardCount === undefined
      ? undefined
      : shardIn(key, this.#shardCount, this.partitioned);
  }

  owner(shard: number): string | undefined {
    return this.get(shard)?.members[0].node;
  }

  get isDurable(): boolean {
    return this.get(0)?.durability !== "memory";
  }

  hasEnded(generation: number): boolean {
    return hasEnded(this.#drop, generation);
  }

  copiesOf(shard: number): string[] {
    return this.get(shard)?.members.filter((it) => !it.lost).map((it) => it.node) ?? [];
  }

  /** Returns a shard's record with the epoch that programs see, which a restore may have raised. */
  term(shard: number): ShardRecord | undefined {
    const record = this.get(shard);
    if (record?.epochOffset === undefined) return record;
    return { ...record, epoch: record.epoch + record.epochOffset };
  }

  isLost(shard: number): boolean {
    const record = this.get(shard);
    if (record === undefined || record.abandoned || record.unused) return false;
    return record.members.every((it) => it.lost);
  }

  describe(shard: number | undefined): string {
    return describeShard(this, this.#hasView, shard);
  }

  onChange(listener: () => void): Disposable {
    // The wrapper lets the same function be added twice.
    const own = () => listener();
    this.#listeners.add(own);
    return { [Symbol.dispose]: () => void this.#listeners.delete(own) };
  }

  /** Follows the cluster's format and the log's records until the signal aborts. */
  watch(signal: AbortSignal): void {
    this.#isWatched = true;
    void this.#follow(formatRecord.table, {}, signal, ({ kind, entries: [entry] }) => {
      if (kind === "view" || entry !== undefined) this.setFormat(entry);
    });
    const prefix = `${this.name}/`;
    void this.#follow(table, { prefix }, signal, (changes) => this.apply(changes));
  }

  /** Follows recoveries of the store, which only writers need. */
  watchAsWriter(signal: AbortSignal): void {
    const { table, key } = recoveryMark;
    void this.#follow(table, { key }, signal, ({ entries }) => {
      this.setRecovery(entries.find((it) => it.key === key)?.revision ?? 0);
    });
  }

  /** Follows the restores that raise the epochs. */
  watchEpochFloor(signal: AbortSignal, onChange: () => void): void {
    this.#epochFloor = undefined;
    void this.#follow(floorRecord.table, { key: floorRecord.key }, signal, ({ entries }) => {
      this.#epochFloor = Math.max(this.epochFloor, decodeFloor(entries[0]?.value));
      this.#notifyListeners();
      onChange();
    });
  }

  /** Notes a recovery. An answer from a Raft group that predates it changes nothing. */
  setRecovery(revision: number): void {
    this.#recovery = Math.max(this.recovery, revision);
    this.#notifyListeners();
  }

  /** Notes the cluster's format record, or that there is none. */
  setFormat(entry: TableChanges["entries"][number] | undefined): void {
    const revision = entry?.value === undefined ? 0 : entry.revision;
    this.#format = { value: decodeFormat(entry?.value), revision };
    this.#notifyListeners();
  }

  /**
   * Applies a change, or a snapshot of the table (kind `view`), which replaces all that is known.
   */
  apply({ kind, entries }: TableChanges): void {
    if (kind === "view") this.#beginSnapshot();
    const prefix = `${this.name}/`;
    for (const { key, value, revision } of entries) {
      if (!key.startsWith(prefix)) continue;
      const suffix = key.slice(prefix.length);
      if (suffix.startsWith("@")) this.#applyHost(suffix.slice(1), value);
      else if (key === dropKey(this.name)) this.#setDrop(decodeDrop(value), value ? revision : 0);
      else this.#applyShard(suffix, value, revision);
    }
    // A drop may need several transactions to delete the shards' records. None counts meanwhile.
    if (this.#drop.phase === "deleting") this.#entriesByLayout.clear();
    this.#shownEntries = this.#entriesOf(layoutId(this.layout));
    this.#updateShardCount();
    this.#notifyListeners();
  }

  /**
   * Replaces a shard's record, as this node sees it now. Concurrent writes share a transaction.
   * @returns false if the store holds something else. @throws `no_quorum`: the outcome is unknown.
   */
  async write(shard: number, record: ShardRecord, signal: AbortSignal): Promise<boolean> {
    const key = shardKey(this.name, layoutId(this.layout), shard);
    const { recovery, drop } = this;
    if (drop.phase !== undefined || signal.aborted) return false;
    if (this.#pinned !== undefined && !isLive(drop, this.#pinned.generation)) return false;
    const { held: isWritten, revision } = await this.#writer.write({
      key,
      revision: this.#shownEntries.get(shard)?.revision ?? 0,
      value: encodeRecord(record),
      fences: this.#fences,
      signal,
    });
    // After a recovery or a drop during the write, the record does not belong in this view.
    const isSameView = recovery === this.recovery && drop.generation === this.#drop.generation;
    if (!isWritten || !isSameView) return false;
    this.#setIfNewer(this.#shownEntries, shard, record, revision);
    this.#updateShardCount();
    this.#notifyListenersSoon();
    return true;
  }

  /** Like `write`, for the drop record. */
  writeDrop(drop: DropRecord, signal: AbortSignal): Promise<boolean> {
    return this.#writeDrop(drop, this.#fences, signal);
  }

  /**
   * Deletes the other records during the phase `deleting`, and ends it, unless another node does.
   */
  async finishDrop(signal: AbortSignal): Promise<void> {
    const { generation } = this.#drop;
    const fences = this.#fences;
    const { entries } = await this.#store.read(table, { prefix: `${this.name}/`, signal });
    const keys = entries.map((it) => it.key).filter((it) => it !== dropKey(this.name));
    await this.#delete(keys, fences, signal);
    await this.#writeDrop({ generation }, fences, signal);
  }

  /** Deletes the records that a finished or cancelled resharding has left. */
  deleteEndedGenerations(signal: AbortSignal): Promise<void> {
    return this.#delete(this.#endedKeys(), this.#fences, signal);
  }

  /** Returns the version for the record that follows `record`. */
  versionAfter(record: ShardRecord | undefined): number {
    return Math.max(record?.version ?? 0, this.recovery) + 1;
  }

  /**
   * Registers a host, or removes it if `place` is undefined.
   * @param others further hosts to update in the same commit.
   */
  async setHost(
    node: string,
    place: Omit<ShardHost, "node"> | undefined,
    signal: AbortSignal,
    others: readonly ShardHost[] = [],
  ): Promise<void> {
    const writeOf = (node: string, place: Omit<ShardHost, "node"> | undefined) => (
      { table, key: `${this.name}/@${node}`, value: place && encode(defined(place)) }
    );
    const writes = [writeOf(node, place), ...others.map(({ node, ...it }) => writeOf(node, it))];
    // Both branches write, so a host can register in any format. Raft leaders of older releases
    // took the comparison as the sign that the writer knows about cluster formats.
    const compared = [{ ...formatRecord, revision: 0 }];
    await this.#store.commit({ if: compared, then: writes, else: writes }, { signal });
  }

  /** The comparisons that fail if this node has missed a drop, a recovery or a new format. */
  get #fences(): TableComparison[] {
    return [
      { table, key: dropKey(this.name), revision: this.#dropRevision },
      { ...recoveryMark, revision: this.recovery },
      { ...formatRecord, revision: this.#format?.revision ?? 0 },
    ];
  }

  async #writeDrop(
    drop: DropRecord,
    fences: TableComparison[],
    signal: AbortSignal,
  ): Promise<boolean> {
    // Readers of the whole table expect members in every record that is not a host's.
    const write = {
      table,
      key: dropKey(this.name),
      value: encode({ ...defined(drop), members: [] }),
    };
    const { held, revision } = await this.#store.commit({ if: fences, then: [write] }, { signal });
    // A watched view must not get ahead of the deletions that precede this write.
    if (held && !this.#isWatched) this.#setDrop(drop, revision);
    return held;
  }

  #setDrop(drop: DropRecord, revision: number): void {
    this.#drop = drop;
    this.#dropRevision = revision;
  }

  async #delete(
    keys: readonly string[],
    fences: TableComparison[],
    signal: AbortSignal,
  ): Promise<void> {
    const deletes = keys.map((key) => ({ table, key }));
    while (deletes.length > 0) {
      const batch = deletes.splice(0, maxBatchRecords);
      await this.#store.commit({ if: fences, then: batch }, { signal });
    }
  }

  #endedKeys(): string[] {
    const live = [layoutId(this.#drop.layout), this.#drop.plan?.generation];
    return [...this.#entriesByLayout].filter(([layout]) => !live.includes(layout))
      .flatMap(([layout, shards]) =>
        Array.from(shards.keys(), (it) => shardKey(this.name, layout, it))
      );
  }

  #entriesOf(layout: number): ShardEntries {
    return this.#entriesByLayout.getOrInsertComputed(layout, () => new Map());
  }

  #beginSnapshot(): void {
    this.#entriesByLayout.clear();
    this.#hosts = [];
    this.#hasView = true;
    this.#setDrop(neverDropped, 0);
  }

  #applyHost(node: string, value: Uint8Array | undefined): void {
    const place = parseRecord(hostSchema, value);
    const others = this.#hosts.filter((it) => it.node !== node);
    this.#hosts = place ? [...others, { node, ...place }] : others;
  }

  /** @param suffix the part of a key after the log's name. Any other than a shard's is ignored. */
  #applyShard(suffix: string, value: Uint8Array | undefined, revision: number): void {
    const parts = shardKeyPattern.exec(suffix)?.groups;
    if (parts === undefined) return;
    const shard = Number(parts.shard);
    const shards = this.#entriesOf(Number(parts.layout ?? 0));
    if (value === undefined) shards.delete(shard);
    else this.#setIfNewer(shards, shard, decodeRecord(value), revision);
  }

  #setIfNewer(
    shards: ShardEntries,
    shard: number,
    record: ShardRecord | undefined,
    revision: number,
  ): void {
    if (revision <= (shards.get(shard)?.revision ?? 0)) return;
    shards.set(shard, { record, revision });
    this.#writer.noteChange();
  }

  /**
   * Updates the number of shards. If a restore has lost all their records, the last number stays.
   */
  #updateShardCount(): void {
    const known = this.layout ?? this.#shownEntries.values().find((it) => it.record)?.record;
    if (known !== undefined) {
      this.#shardCount = known.shards;
      this.partitioned = known.partitioned === true;
    } else if (this.#drop.generation > 0) {
      this.#shardCount = undefined;
    }
  }

  #notifyListeners(): void {
    for (const listener of [...this.#listeners]) listener();
  }

  /** Tells the listeners once for all writes of a batch. */
  #notifyListenersSoon(): void {
    if (this.#isNotifyDue) return;
    this.#isNotifyDue = true;
    queueMicrotask(() => {
      this.#isNotifyDue = false;
      this.#notifyListeners();
    });
  }

  /** Passes on the changes of a range until the signal aborts, and restarts a watch that ends. */
  async #follow(
    table: string,
    range: TableRange,
    signal: AbortSignal,
    onChanges: (changes: TableChanges) => void,
  ): Promise<void> {
    for (let failures = 0; !signal.aborted; failures++) {
      try {
        for await (const changes of this.#store.watch(table, signal, range)) onChanges(changes);
      } catch (error) {
        this.#host.log.debug("Watch on the shard records failed; retrying.", errorFields(error));
      }
      await backOff(this.#host, retries, failures, signal);
    }
  }
}
