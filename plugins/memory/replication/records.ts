/**
 * The records of memories in the coordination store: one table, with a key per memory.
 *
 * A store restored from a backup loses recent records, while the replicas live on. Versions detect
 * this: each change has a higher version, a new memory starts above all earlier ones, and an extra
 * key keeps the highest removed version. A replica that knows a later record than the store writes
 * it back unchanged.
 *
 * The lost change may have been one replica removing the other. So a record from before the last
 * recovery is changed only when no other node knows a later one (restore_verifier.ts), and it then
 * gets a version above that recovery. Each write is conditional on the recovery mark, so none
 * relies on outdated state.
 */
import { defined, encode } from "@mycnet/protocols/codec";
import { recoveryMark } from "@mycnet/protocols/coordination";
import type { NodeDescription } from "@mycnet/protocols/identity";
import { type MemoryRoles, pageBytes, type ReplicaName } from "@mycnet/protocols/pages";
import { z } from "zod";
import {
  backOff,
  codeOf,
  type Coordination,
  errorFields,
  type Host,
  type MemorySpec,
  MycnetError,
  RateLimitedLogger,
  removedMemoriesKey as removedKey,
  retry,
  textOf,
  topic,
} from "../../../core/mod.ts";
import type { RestoreVerifier } from "./restore_verifier.ts";
import { tryDecodeAs } from "../../shared/encoding/decoding.ts";

const table = "memory";
const retries = { initial: 50, cap: 1000, least: 0.5 };

/** Emitted with a memory's name when its record changes, or this node becomes its primary. */
export const rolesChanged = topic<string>("memory.roles");

const size = `must be a positive multiple of ${pageBytes}`;
const specSchema = z.object({
  name: z.string().min(1).max(200),
  kind: z.string().min(1).max(63),
  bytes: z.int(size).positive(size).multipleOf(pageBytes, size).max(2 ** 32 * pageBytes),
  details: z.instanceof(Uint8Array).refine((it) => it.length <= 65_536, "exceed 64 KiB").optional(),
  saveOnStop: z.boolean().optional(),
  isLoaded: z.boolean().optional(),
});
const replica = z.object({ node: z.string(), id: z.string(), ephemeral: z.boolean().optional() });
/** See {@linkcode MemoryRecord}. */
export const recordSchema = specSchema.extend({
  version: z.int(),
  epoch: z.int(),
  primary: replica,
  backup: replica.optional(),
  hasHadBackup: z.boolean().optional(),
});

/**
 * Decodes a record. Other programs can write to the table, so a malformed value counts as missing.
 */
function recordOf({ value }: { value: Uint8Array }): MemoryRecord | undefined {
  return tryDecodeAs(recordSchema, value);
}

/** A specification as it is recorded. */
export interface RecordedSpec extends MemorySpec {
  /** True from the load of a region's file until the program's next commit. */
  readonly isLoaded?: boolean | undefined;
}

/** A memory's specification and roles, as committed to the store. */
export type MemoryRecord = RecordedSpec & MemoryRoles & {
  readonly version: number;
  /** True once a backup has left the record. Programs count on a second copy from then on. */
  readonly hasHadBackup?: boolean | undefined;
};

/** Returns the name that a record gives to a node's replica. */
export function replicaName(
  holder: Pick<NodeDescription, "id" | "ephemeral">,
  id: string,
): ReplicaName {
  return { node: holder.id, id, ...holder.ephemeral && { ephemeral: true } };
}

/** Validates a spec and strips other fields. @throws `invalid_argument`, naming the field. */
export function checkSpec(spec: RecordedSpec): RecordedSpec {
  const { data, error } = specSchema.safeParse(spec);
  if (error === undefined) return data;
  const [{ path, message }] = error.issues;
  throw new MycnetError("invalid_argument", `${path.join(".")}: ${message}`);
}

/** The result of reading a record. */
export interface StoredRecord {
  readonly record: MemoryRecord | undefined;
  /** The revision of the record's last write, or 0 if there is none. */
  readonly revision: number;
  /**
   * The record's version, or the highest removed one if it is missing. Any higher version was lost
   * in a restore.
   */
  readonly version: number;
  /** The revision of the last recovery; 0 if there was none. */
  readonly recovery: number;
  /** The store's revision, which is at least as high as any epoch or version so far. */
  readonly latest: number;
}

/** Reads and writes the placement records of memories in the coordination store. */
export class Records {
  /** Why a change is still pending, by memory name. */
  readonly undecided = new Map<string, string>();
  readonly #host: Host;
  readonly #verifier: RestoreVerifier;
  readonly #engine: Coordination;
  readonly #log: RateLimitedLogger;
  /** The entries from the watch, which may be stale. */
  readonly #watched = new Map<string, { readonly value: Uint8Array; readonly revision: number }>();
  #recovery = 0;

  constructor(host: Host, engine: Coordination, verifier: RestoreVerifier) {
    this.#verifier = verifier;
    this.#host = host;
    this.#engine = engine;
    this.#log = new RateLimitedLogger(host);
  }

  /** The latest recovery seen. Responses from a store that predates it are rejected. */
  get recovery(): number {
    return this.#recovery;
  }

  /** @throws `no_quorum`. */
  async read(name: string, signal: AbortSignal): Promise<StoredRecord> {
    const [{ entries: [entry], revision }, { entries: [mark] }] = await Promise.all([
      this.#engine.read(table, { key: name, signal }),
      this.#engine.read(recoveryMark.table, { key: recoveryMark.key, signal }),
    ]);
    const record = entry && recordOf(entry);
    const { version } = record ?? await this.#removed(signal);
    const recovery = mark?.revision ?? 0;
    if (recovery < this.#recovery) {
      throw new MycnetError(
        "no_quorum",
        "the responding Raft group predates the last recovery",
        {
          remedy: "If this is the group that you want to keep, run `mycnet coordination recover`.",
        },
      );
    }
    this.#recovery = recovery;
    return { record, revision: entry?.revision ?? 0, version, recovery, latest: revision };
  }

  /** The records as the watch last showed them. */
  watched(): MemoryRecord[] {
    return [...this.#watched.values()].flatMap((it) => recordOf(it) ?? []);
  }

  /** @throws `no_quorum`. */
  async all(): Promise<MemoryRecord[]> {
    const { entries } = await this.#engine.read(table);
    return entries.flatMap((it) => recordOf(it) ?? []);
  }

  /**
   * Writes a memory's first record, retrying until the outcome is known: an unnoticed success would
   * name a replica that does not exist. Returns false if another node was first.
   */
  async create(record: MemoryRecord, found: StoredRecord, signal: AbortSignal): Promise<boolean> {
    const { name, primary } = record;
    const shouldRetry = (error: unknown): boolean => codeOf(error) === "no_quorum";
    return await retry({ host: this.#host, backoff: retries, signal, shouldRetry }, async () => {
      if (await this.#write(found, record, signal)) return true;
      return (await this.read(name, signal)).record?.primary.id === primary.id;
    });
  }

  /**
   * Writes a record. Returns false if the store has changed since it was read. @throws `no_quorum`.
   */
  async #write(
    { revision, recovery }: Pick<StoredRecord, "revision" | "recovery">,
    record: MemoryRecord,
    signal: AbortSignal,
  ): Promise<boolean> {
    const key = record.name;
    const { held } = await this.#engine.commit({
      if: [{ table, key, revision }, { ...recoveryMark, revision: recovery }],
      then: [{ table, key, value: encode(defined(record)) }],
    }, { signal });
    return held && recovery === this.#recovery;
  }

  /** Writes nothing. @throws `permission_denied` unless this node may write a record; `no_quorum`. */
  async checkWritable(key: string, signal: AbortSignal): Promise<void> {
    await this.#engine.commit({ then: [], else: [{ table, key, value: undefined }] }, { signal });
  }

  /** Deletes a record. Returns false after a concurrent change. @throws `no_quorum`. */
  async remove(
    { name, version }: MemoryRecord,
    revision: number,
    signal: AbortSignal,
  ): Promise<boolean> {
    const before = await this.#removed(signal);
    const value = new TextEncoder().encode(`${Math.max(version, before.version)}`);
    const { held } = await this.#engine.commit({
      if: [{ table, key: name, revision }, { table, key: removedKey, revision: before.revision }],
      then: [{ table, key: name, value: undefined }, { table, key: removedKey, value }],
    }, { signal });
    return held;
  }

  /**
   * Changes a record, retrying until the outcome is known.
   * @param known The latest record that the replica knows.
   * @param change Returns the record to write, if any. It may be called several times.
   * @returns The resulting record, or undefined if it was removed.
   * @throws Only the signal's reason.
   */
  async change(
    known: MemoryRecord,
    change: (record: MemoryRecord) => MemoryRecord | undefined,
    signal: AbortSignal,
  ): Promise<MemoryRecord | undefined> {
    const { name } = known;
    using _settled = { [Symbol.dispose]: () => void this.undecided.delete(name) };
    for (let failures = 0, guess = this.#watched.get(name);; guess = undefined) {
      signal.throwIfAborted();
      try {
        // Try the watched value first. A successful write confirms it, and saves a takeover one
        // round trip.
        const guessed = guess && recordOf(guess);
        const found = guessed && guessed.version >= known.version
          ? { ...guess!, record: guessed, version: guessed.version, recovery: this.#recovery }
          : await this.read(name, signal);
        const { record, version, recovery } = found;
        if (version < known.version) {
          await this.#write(found, known, signal);
          continue;
        }
        if (record === undefined) return undefined;
        let next = change(record);
        if (next === undefined) {
          if (record === guessed) continue;
          return record;
        }
        if (next !== record) {
          if (version < recovery) await this.#verifier.confirm(record, next, recovery, signal);
          next = { ...next, version: Math.max(version, recovery) + 1 };
          if (record.backup && !next.backup) next = { ...next, hasHadBackup: true };
        }
        if (await this.#write(found, next, signal)) return next;
      } catch (error) {
        signal.throwIfAborted();
        this.undecided.set(name, textOf(error));
        const fields = { memory: name, ...errorFields(error) };
        this.#log.say("warn", "Cannot commit the placement of a memory yet.", fields, name);
        await backOff(this.#host, retries, failures++, signal);
      }
    }
  }

  /**
   * Reports changed records until the signal aborts. No names means that any record may have
   * changed.
   */
  async watch(changed: (names?: readonly string[]) => void, signal: AbortSignal): Promise<void> {
    for (let failures = 0; !signal.aborted; failures++) {
      try {
        for await (const { kind, entries } of this.#engine.watch(table, signal)) {
          if (kind === "view") this.#watched.clear();
          for (const it of entries) {
            if (it.value === undefined) this.#watched.delete(it.key);
            else this.#watched.set(it.key, it);
          }
          changed(kind === "view" ? undefined : entries.map(({ key }) => key));
        }
      } catch (error) {
        this.#host.log.debug("Watch on the memory records failed; retrying.", errorFields(error));
      }
      await backOff(this.#host, retries, failures, signal);
    }
  }

  async #removed(signal: AbortSignal): Promise<{ version: number; revision: number }> {
    const { entries: [entry] } = await this.#engine.read(table, { key: removedKey, signal });
    const version = Number(new TextDecoder().decode(entry?.value)) || 0;
    return { version, revision: entry?.revision ?? 0 };
  }
}
