/**
 * A bounded history of recent changes, for watchers that were briefly disconnected.
 *
 * The history is not part of the replicated state: each voter records the changes that it applied.
 * A watcher that needs older changes must restart from the current values.
 *
 * Most changes are never requested, so only the newest are objects and the rest are encoded in
 * blocks. Keeping them all as objects cost more in garbage collection than applying them.
 */
import { decode, encodeShared } from "../codec/mod.ts";
import type { DeletedEntry, TableChange, TableEntry } from "./state.ts";

/** The number of blocks that the capacity is divided into. */
const blocks = 128;

type ChangedEntry = TableEntry | DeletedEntry;

/** Consecutive complete changes, encoded. */
interface Block {
  /** The revision of the last change. */
  readonly revision: number;
  readonly tables: ReadonlySet<string>;
  /** See {@linkcode pack}. */
  readonly bytes: Uint8Array;
  /** The size counted against the capacity, in bytes. */
  readonly size: number;
}

/** The changes to a set of tables, up to a revision. */
export interface TableChanges {
  /** The revision up to which the changes are complete. */
  readonly revision: number;
  /** Oldest first, without the entries of other tables. */
  readonly changes: readonly TableChange[];
}

/** A bounded history of recent changes, from which watchers catch up after a disconnect. */
export class TableHistory {
  readonly #maxBytes: number;
  readonly #blocks: Block[] = [];
  /** The entries that are newer than all blocks. */
  #latest: ChangedEntry[] = [];
  #latestSize = 0;
  #size = 0;
  #forgotten: number;

  /**
   * Creates an empty history.
   * @param revision the state's current revision.
   * @param bytes the approximate capacity, at most 16 MiB.
   */
  constructor(revision: number, bytes: number) {
    this.#forgotten = revision;
    this.#maxBytes = bytes;
  }

  /** Appends a change, which must be newer than all earlier ones. */
  add({ revision, entries }: TableChange): void {
    for (const it of entries) {
      this.#latest.push(it);
      this.#latestSize += 200 + 3 * (it.table.length + it.key.length) + (it.value?.length ?? 0);
    }
    if (this.#latestSize < this.#maxBytes / blocks) return;
    const [latest, size] = [this.#latest, this.#latestSize];
    [this.#latest, this.#latestSize] = [[], 0];
    let freed: ArrayBufferLike | undefined;
    while (this.#blocks.length > 0 && this.#size + size > this.#maxBytes) {
      const oldest = this.#blocks.shift()!;
      this.#forgotten = oldest.revision;
      this.#size -= oldest.size;
      freed = oldest.bytes.buffer;
    }
    if (size > this.#maxBytes) return void (this.#forgotten = revision);
    const tables = new Set(latest.map((it) => it.table));
    const packed = pack(latest);
    // Reuses the evicted buffer, since long-lived allocations bring the next full collection
    // nearer.
    const room = Math.max(packed.length, Math.ceil(this.#maxBytes / blocks));
    const bytes = new Uint8Array(
      freed?.byteLength === room ? freed : new ArrayBuffer(room),
      0,
      packed.length,
    );
    bytes.set(packed);
    this.#blocks.push({ revision, tables, bytes, size });
    this.#size += size;
  }

  /**
   * Returns the next changes to `tables` after a revision, or undefined if some were evicted. Call
   * again with the returned revision until it stops advancing.
   */
  after(revision: number, tables: ReadonlySet<string>): TableChanges | undefined {
    if (revision < this.#forgotten) return undefined;
    const block = this.#blocks.find((it) =>
      it.revision > revision && !it.tables.isDisjointFrom(tables)
    );
    const changes: { revision: number; entries: ChangedEntry[] }[] = [];
    for (const it of block === undefined ? this.#latest : unpack(block.bytes)) {
      if (it.revision <= revision || !tables.has(it.table)) continue;
      const last = changes.at(-1);
      if (last?.revision === it.revision) last.entries.push(it);
      else changes.push({ revision: it.revision, entries: [it] });
    }
    const end = block ?? this.#latest.at(-1) ?? this.#blocks.at(-1);
    return { revision: Math.max(revision, end?.revision ?? 0), changes };
  }
}

/**
 * Encodes entries as one flat list with six items each. The result is valid until the next encode.
 */
function pack(entries: readonly ChangedEntry[]): Uint8Array {
  const flat: unknown[] = [];
  for (const it of entries) {
    if (it.value === undefined) flat.push(it.table, it.key, it.revision, null, 0, 0);
    else flat.push(it.table, it.key, it.revision, it.value, it.created, it.session);
  }
  return encodeShared(flat);
}

function* unpack(bytes: Uint8Array): Generator<ChangedEntry, void, undefined> {
  // deno-lint-ignore no-explicit-any -- it is what `pack` wrote.
  const flat = decode(bytes) as any[];
  for (let at = 0; at < flat.length; at += 6) {
    const [table, key, revision, value, created, session] = flat.slice(at, at + 6);
    yield value === null
      ? { table, key, revision }
      : { table, key, value, created, revision, session };
  }
}
