/**
 * A log's records in the coordination store: one for each shard, and one for each host.
 *
 * Keys are `<log>/<shard>` and `<log>/@<node>`. A watch keeps this node's view current. Every write
 * compares the record's revision, the latest recovery and the cluster's format, so a stale view
 * changes nothing.
 */
import { decode, defined, encode } from "@mycnet/protocols/codec";
import { recoveryMark } from "@mycnet/protocols/coordination";
import { type ShardHost, shardOfKey, type ShardRecord } from "@mycnet/protocols/replication";
import { z } from "zod";
import type { Coordination, TableChanges, TableRange } from "../../core/contracts/coordination.ts";
import { logLimits, type LogRoutes, shardsTable } from "../../core/contracts/replication_log.ts";
import { errorFields, type Host } from "../../core/kernel/host.ts";
import { backOff } from "../../core/kit/time.ts";
import { baseFormat, decodeFormat, formatRecord } from "../shared/cluster_format.ts";
import { describeShard } from "./status.ts";

const table = shardsTable;
const retries = { initial: 50, cap: 1000, least: 0.5 };

const id = z.int().min(1);
const recordSchema = z.object({
  version: id,
  epoch: id,
  lineage: id,
  members: z.array(z.object({ node: z.string(), copy: id, lost: z.boolean().optional() })).min(1),
  peak: id,
  shards: id.max(logLimits.shards),
  durability: z.enum(["disk", "memory"]),
  handover: id.optional(),
  preferred: z.string().optional(),
  restored: z.boolean().optional(),
  unverified: z.boolean().optional(),
  abandoned: z.boolean().optional(),
});
const hostSchema = z.object({ datacenter: z.string().optional(), rack: z.string().optional() });

function parse<T>(schema: z.ZodType<T>, bytes: Uint8Array | undefined): T | undefined {
  try {
    return bytes && schema.parse(decode(bytes));
  } catch {
    return undefined;
  }
}

/** Decodes a shard's record. Returns undefined for anything else. */
export function decodeRecord(bytes: Uint8Array): ShardRecord | undefined {
  return parse(recordSchema, bytes);
}

/** Encodes a shard's record. */
export function encodeRecord(record: ShardRecord): Uint8Array {
  return encode(defined({ ...record, members: record.members.map(defined) }));
}

/** This node's view of one log's records. */
export class LogRecords implements LogRoutes {
  readonly name: string;
  readonly #host: Host;
  readonly #engine: Coordination;
  readonly #shards = new Map<number, { record: ShardRecord | undefined; revision: number }>();
  readonly #listeners = new Set<() => void>();
  #hosts: readonly ShardHost[] = [];
  #count: number | undefined;
  #isLoaded = false;
  #recovery: number | undefined;
  #format: { readonly value: number; readonly revision: number } | undefined;

  constructor(host: Host, engine: Coordination, name: string) {
    this.#host = host;
    this.#engine = engine;
    this.name = name;
  }

  /** True once the records, the latest recovery and the cluster's format are known. */
  get isLoaded(): boolean {
    return this.#isLoaded && this.#recovery !== undefined && this.#format !== undefined;
  }

  /** The cluster's format. */
  get format(): number {
    return this.#format?.value ?? baseFormat;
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
    return this.#count;
  }

  /** Returns a shard's record. */
  get(shard: number): ShardRecord | undefined {
    return this.#shards.get(shard)?.record;
  }

  /** True if the store may have lost a later record than this one. */
  isUnconfirmed(record: ShardRecord): boolean {
    return record.restored === true || record.version < this.recovery;
  }

  shardOf(key: string): number | undefined {
    return this.#count === undefined ? undefined : shardOfKey(key, this.#count);
  }

  owner(shard: number): string | undefined {
    return this.get(shard)?.members[0].node;
  }

  term(shard: number): ShardRecord | undefined {
    return this.get(shard);
  }

  isLost(shard: number): boolean {
    const record = this.get(shard);
    return record !== undefined && !record.abandoned && record.members.every((it) => it.lost);
  }

  describe(shard: number | undefined): string {
    return describeShard(this, this.#isLoaded, shard);
  }

  onChange(listener: () => void): Disposable {
    const own = () => listener();
    this.#listeners.add(own);
    return { [Symbol.dispose]: () => void this.#listeners.delete(own) };
  }

  /** Follows the cluster's format and the log's records until the signal aborts. */
  watch(signal: AbortSignal): void {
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

  /** Notes a recovery. An answer from a Raft group that predates it changes nothing. */
  setRecovery(revision: number): void {
    this.#recovery = Math.max(this.recovery, revision);
    this.#changed();
  }

  /** Notes the cluster's format record, or that there is none. */
  setFormat(entry: TableChanges["entries"][number] | undefined): void {
    const revision = entry?.value === undefined ? 0 : entry.revision;
    this.#format = { value: decodeFormat(entry?.value), revision };
    this.#changed();
  }

  /** Applies a snapshot of the table, or a change. */
  apply({ kind, entries }: TableChanges): void {
    if (kind === "view") {
      this.#shards.clear();
      this.#hosts = [];
      this.#isLoaded = true;
    }
    const prefix = `${this.name}/`;
    for (const { key, value, revision } of entries) {
      if (!key.startsWith(prefix)) continue;
      const rest = key.slice(prefix.length);
      if (rest.startsWith("@")) {
        const node = rest.slice(1);
        const place = parse(hostSchema, value);
        this.#hosts = this.#hosts.filter((it) => it.node !== node)
          .concat(place ? [{ node, ...place }] : []);
      } else if (/^\d{1,4}$/.test(rest)) {
        this.#set(Number(rest), parse(recordSchema, value), revision, value !== undefined);
      }
    }
    this.#changed();
  }

  /**
   * Replaces a shard's record, as this node sees it now.
   * @returns false if the store holds something else. @throws `no_quorum`: the outcome is unknown.
   */
  async write(shard: number, record: ShardRecord, signal: AbortSignal): Promise<boolean> {
    const key = `${this.name}/${shard}`;
    const { recovery } = this;
    const { held, revision } = await this.#engine.commit({
      if: [
        { table, key, revision: this.#shards.get(shard)?.revision ?? 0 },
        { ...recoveryMark, revision: recovery },
        { ...formatRecord, revision: this.#format?.revision ?? 0 },
      ],
      then: [{ table, key, value: encodeRecord(record) }],
    }, { signal });
    if (!held || recovery !== this.recovery) return false;
    this.#set(shard, record, revision, true);
    this.#changed();
    return true;
  }

  /** Returns the version for the record that follows `record`. */
  versionAfter(record: ShardRecord | undefined): number {
    return Math.max(record?.version ?? 0, this.recovery) + 1;
  }

  /** Registers a host, or without `place` removes it. */
  async setHost(
    node: string,
    place: Omit<ShardHost, "node"> | undefined,
    signal: AbortSignal,
  ): Promise<void> {
    const value = place && encode(defined(place));
    const writes = [{ table, key: `${this.name}/@${node}`, value }];
    // It is written in any format. The comparison only tells the Raft leader that this node is new.
    const compared = [{ ...formatRecord, revision: 0 }];
    await this.#engine.commit({ if: compared, then: writes, else: writes }, { signal });
  }

  #set(shard: number, record: ShardRecord | undefined, revision: number, exists: boolean): void {
    if (!exists) return void this.#shards.delete(shard);
    if (revision <= (this.#shards.get(shard)?.revision ?? 0)) return;
    this.#shards.set(shard, { record, revision });
    this.#count = record?.shards ?? this.#count;
  }

  #changed(): void {
    for (const listener of [...this.#listeners]) listener();
  }

  async #follow(
    table: string,
    range: TableRange,
    signal: AbortSignal,
    take: (changes: TableChanges) => void,
  ): Promise<void> {
    for (let failures = 0; !signal.aborted; failures++) {
      try {
        for await (const changes of this.#engine.watch(table, signal, range)) take(changes);
      } catch (error) {
        this.#host.log.debug("Watch on the shard records failed; retrying.", errorFields(error));
      }
      await backOff(this.#host, retries, failures, signal);
    }
  }
}
