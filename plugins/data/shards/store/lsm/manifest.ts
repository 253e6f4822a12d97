/**
 * The manifest of an LSM tree: the two SQLite tables that say which SSTables a shard has.
 *
 * `sstables` has the summary of each. `trees` has a digest, the XOR of the summaries' checksums,
 * which reveals a summary that has vanished. The digest also says whether the tree is _complete_,
 * which it is not while a conversion fills it.
 */
import { crc32 } from "node:zlib";
import { decode, encode } from "@mycnet/protocols/codec";
import type { SqlBatch, SqlValue } from "../../../../../core/mod.ts";
import type { ShardDatabase } from "../database/database.ts";
import type { ShardName } from "../database/shard_sql.ts";
import type { SstableSummary } from "./sstable.ts";

/** XORed into the digest of a complete tree. A plain flag could be flipped by damage unnoticed. */
const completeMark = 0x5bd1e995;
const ofShard = "WHERE type = ? AND shard = ?";

/** A row of `sstables`. */
export interface ManifestEntry {
  readonly id: number;
  readonly summary: SstableSummary;
}

/** One shard's rows of the two tables. Reads throw the error of `ShardDatabase.damaged`. */
export class Manifest {
  readonly #database: ShardDatabase;
  readonly #name: ShardName;
  readonly #key: readonly SqlValue[];

  constructor(database: ShardDatabase, name: ShardName) {
    this.#database = database;
    this.#name = name;
    this.#key = [name.type, name.shard];
  }

  /** Returns the shard's tree, or undefined if it has none. */
  read(): { entries: ManifestEntry[]; digest: number; isComplete: boolean } | undefined {
    const [tree] = this.#database.all(`SELECT * FROM trees ${ofShard}`, ...this.#key);
    const found = this.entries();
    if (tree === undefined && found.length === 0) return undefined;
    const entries = found.filter((it) => it !== undefined);
    const digest = digestOf(0, entries);
    const isComplete = tree?.digest === (digest ^ completeMark);
    if (entries.length === found.length && (isComplete || tree?.digest === digest)) {
      return { entries, digest, isComplete };
    }
    throw this.#database.damaged(`an SSTable is missing or damaged (${this.#name.label})`);
  }

  /** Returns the shard's entries, with undefined for each damaged one. */
  entries(): (ManifestEntry | undefined)[] {
    const found = this.#database.all(`SELECT * FROM sstables ${ofShard}`, ...this.#key);
    return found.map(({ id, summary, sum }) => {
      const isIntact = typeof id === "number" && summary instanceof Uint8Array &&
        checksumOf(id, summary) === sum;
      return isIntact ? { id, summary: decodeSummary(summary) } : undefined;
    });
  }

  /** Returns the statements that change the entries, given the digest afterwards. */
  update(
    removed: readonly ManifestEntry[],
    added: readonly ManifestEntry[],
    digest: number,
    isComplete: boolean,
  ): SqlBatch[] {
    const inserted = added.flatMap(({ id, summary }) => {
      const bytes = encodeSummary(summary);
      return [...this.#key, id, bytes, checksumOf(id, bytes)];
    });
    const deleted = removed.flatMap(({ id }) => [...this.#key, id]);
    const tree = [...this.#key, isComplete ? digest ^ completeMark : digest];
    return [
      { sql: `DELETE FROM sstables ${ofShard} AND id = ?`, width: 3, values: deleted },
      { sql: "INSERT INTO sstables VALUES (?, ?, ?, ?, ?)", width: 5, values: inserted },
      { sql: "INSERT OR REPLACE INTO trees VALUES (?, ?, ?)", width: 3, values: tree },
    ];
  }

  /** Returns the statement that deletes an empty tree. */
  delete(): SqlBatch {
    return { sql: `DELETE FROM trees ${ofShard}`, width: 2, values: this.#key };
  }
}

/** Returns a digest after these entries were added or removed. With XOR, both are the same step. */
export function digestOf(digest: number, changed: readonly ManifestEntry[]): number {
  return changed.reduce((sum, it) => sum ^ checksumOf(it.id, encodeSummary(it.summary)), digest);
}

function checksumOf(id: number, summary: Uint8Array): number {
  return crc32(summary, id % 2 ** 32);
}

/** The order of a summary's fields on disk. */
const fields = [
  "low",
  "first",
  "last",
  "blocks",
  "rowBlocks",
  "rows",
  "deletions",
  "bytes",
  "earliestDue",
  "indexChecksum",
] as const satisfies readonly (keyof SstableSummary)[];

function encodeSummary(summary: SstableSummary): Uint8Array {
  return encode(fields.map((it) => summary[it]));
}

function decodeSummary(bytes: Uint8Array): SstableSummary {
  const values = decode(bytes) as unknown[];
  return Object.fromEntries(fields.map((it, at) => [it, values[at]])) as unknown as SstableSummary;
}
