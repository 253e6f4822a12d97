/**
 * The indexes that a shard maintains, and how far each is built.
 *
 * During a deploy, hosts declare different indexes, and a primary that maintained only its own
 * would leave gaps in the others. So the catalog is a row of the shard, and every primary follows
 * that.
 *
 * A loss of data or a restore makes the catalog _void_: no entry counts then, and all of its
 * indexes are built again under new ids. The catalog notices a loss by the shard's lineage.
 */
import { decode, encode } from "@mycnet/protocols/codec";
import type { ReadRow, Row } from "@mycnet/protocols/sessions";
import { indexLimits, MycnetError } from "../../../../core/mod.ts";
import { checkFormat, formatVersions } from "../../../shared/storage/formats.ts";
import type { SessionType } from "../handlers/session_type.ts";
import { recordRows } from "../../shards/rows/row_order.ts";
import type { Term } from "../../shards/term/term.ts";
import { type Entries, entriesOf, findsUnordered } from "./entries.ts";
import { convertLegacyIndex, type LegacyIndex } from "./legacy.ts";
import {
  fromStoredProjection,
  isSameLevel,
  maxProjections,
  needsProjection,
  newProjection,
  type Projection,
  projectionAt,
  type StoredProjection,
  toStoredProjection,
} from "./projections.ts";
import { catalogRow, idLength, type RowSpace, writeOf } from "./rows.ts";
import { covers, type IndexSpec, labelOf, levelIn, mergeSpecs, type StateLevel } from "./spec.ts";

/** Leaves room for a second definition of each index during a deploy. */
export const maxIndexes = 2 * indexLimits.indexes;

/** No shard has this lineage, so storing it makes a catalog void. */
const voidLineage = undefined;
const { after: recordsStart } = recordRows;

/** One shard's part of an index. */
export interface ShardIndex extends RowSpace {
  readonly spec: IndexSpec;
  readonly projections: readonly Projection[];
  /**
   * The row after which the backfill of existing sessions continues. Undefined once it has ended.
   */
  readonly position: string | undefined;
  /** The number of sessions that the backfill has read. */
  readonly sessionsRead: number;
  /** The level that a finished backfill was for. Once it is set, every session has its entries. */
  readonly filled: StateLevel | undefined;
  /**
   * Set if the sessions that lack the ordered field get entries too. An index that was stored
   * before format 10 lacks them, and a backfill adds them.
   */
  readonly hasUnordered?: true;
  /** True once a drop has begun. The index is then neither maintained nor enforced. */
  readonly isDropping: boolean;
  /**
   * For a unique index: the latest round of claims that this shard has started (coordinator.ts).
   */
  readonly round: string | undefined;
  /** The latest round in which this shard has stored all its claims. */
  readonly claimedRound: string | undefined;
  /** Part of the names of its rounds. It is 0 unless the index was converted (legacy.ts). */
  readonly migrations: number;
  /** True once all shards have stored their claims of the terms that hash to this one. */
  readonly hasAllClaims: boolean;
  /**
   * The `lossesOf` all shards when that round ended. A later loss may bring back released terms.
   */
  readonly claimedLosses?: string;
  /** For a unique index: the highest state version of any shard, if that is above the spec's. */
  readonly undeclaredVersion?: number;
  /** The id of its latest projection. */
  readonly lastProjection?: number;
  /** The latest state versions whose `migrate` was seen to change indexed values. */
  readonly convertedAt?: readonly number[] | undefined;
}

/** Returns the entries of a decoded state in a shard's part of an index. */
export function entriesIn(index: ShardIndex, state: unknown, stateVersion: number): Entries {
  return entriesOf(index.spec, state, stateVersion, index.hasUnordered === true);
}

/** What a catalog needs of its node. */
export interface CatalogDependencies {
  /** Returns the secret for a new index. */
  secret(): string;
}

/** What resharding keeps of an index. */
export type InheritedIndex = Pick<ShardIndex, "spec" | "convertedAt">;

/** The catalog, with its indexes in the form for memory or for its row. */
interface CatalogOf<Index> {
  readonly version: number;
  /** The shard's lineage when the entries were made. If that has changed, the catalog is void. */
  readonly lineage: number | typeof voidLineage;
  readonly indexes: readonly Index[];
}

/** An index as the catalog's row has it. */
type StoredIndex =
  & Omit<ShardIndex, "projections">
  & ({ readonly projections: readonly StoredProjection[] } | LegacyIndex);

/**
 * The catalog of one shard, on its primary. Writes throw as `Term.append`, and change nothing then.
 */
export class Catalog {
  /** The indexes that are maintained. The array is replaced when any of them changes. */
  active: readonly ShardIndex[] = [];
  readonly #type: SessionType;
  readonly #primaryTerm: Term;
  readonly #dependencies: CatalogDependencies;
  #stored: CatalogOf<ShardIndex> | undefined;
  #hasUnsavedConversion = false;

  constructor(type: SessionType, primaryTerm: Term, dependencies: CatalogDependencies) {
    this.#type = type;
    this.#primaryTerm = primaryTerm;
    this.#dependencies = dependencies;
    const value = primaryTerm.read(catalogRow);
    if (value === undefined) return;
    const stored = decode(value) as CatalogOf<StoredIndex>;
    checkFormat("session indexes", `shard ${primaryTerm.primary.shard}`, stored.version);
    this.#hasUnsavedConversion = stored.indexes.some((it) => it.projections === undefined);
    const indexes = stored.indexes.map((it) => fromStoredIndex(primaryTerm, it));
    this.#adopt({ ...stored, indexes });
  }

  /** True while the row still has an index in its legacy form. `install` replaces that. */
  get hasUnsavedConversion(): boolean {
    return this.#hasUnsavedConversion;
  }

  /** True if the shard has ever had an index. */
  get exists(): boolean {
    return this.#stored !== undefined;
  }

  /** All indexes, also those that are being dropped or wait to be built again. */
  get all(): readonly ShardIndex[] {
    return this.#stored?.indexes ?? [];
  }

  get isVoid(): boolean {
    return this.#stored !== undefined && this.#stored.lineage !== this.#lineage;
  }

  /** Returns an index that is maintained. */
  find(signature: string): ShardIndex | undefined {
    return this.active.find((it) => it.spec.signature === signature);
  }

  /**
   * Adds the indexes that are missing, and updates the others. A void catalog starts again.
   * @throws `too_large`, after it has added those that fit.
   */
  install(specs: readonly IndexSpec[]): void {
    const indexes = this.all.map((it) =>
      this.isVoid && !it.isDropping
        ? this.#create(it.spec, it.convertedAt)
        : this.#withUnorderedBackfill(it)
    );
    let refused: IndexSpec | undefined;
    for (const spec of specs) {
      const at = indexes.findIndex((it) => it.spec.signature === spec.signature);
      if (at >= 0) indexes[at] = this.#updated(indexes[at], spec);
      else if (indexes.length < maxIndexes) indexes.push(this.#create(spec));
      else refused = spec;
    }
    const hasChanged = indexes.some((it, at) => it !== this.all[at]);
    if (hasChanged || this.isVoid || this.#hasUnsavedConversion) {
      this.#store(indexes, this.#lineage);
    }
    if (refused !== undefined) throw tooManyIndexes(this.#type.name, refused);
  }

  /** Changes an index, in one entry with other writes. */
  update({ id }: ShardIndex, change: Partial<ShardIndex>, rows: readonly Row[] = []): void {
    const indexes = this.all.map((it) => it.id === id ? { ...it, ...change } : it);
    this.#store(indexes, this.#stored!.lineage, rows);
  }

  /** Changes a projection, if it still exists. */
  updateProjection({ id }: ShardIndex, projection: number, change: Partial<Projection>): void {
    const index = this.active.find((it) => it.id === id);
    if (index === undefined) return;
    const projections = index.projections.map((it) =>
      it.id === projection ? { ...it, ...change } : it
    );
    this.update(index, { projections });
  }

  /** Records that the `migrate` of a version changes an index's values. */
  noteConversion(index: ShardIndex, stateVersion: number): void {
    const { convertedAt = [] } = index;
    if (convertedAt.includes(stateVersion)) return;
    this.update(index, { convertedAt: [...convertedAt, stateVersion].slice(-maxProjections) });
  }

  /** Records that some shard may have sessions of a state version. */
  noteVersion(index: ShardIndex, stateVersion: number): void {
    if (stateVersion > knownVersion(index)) this.update(index, { undeclaredVersion: stateVersion });
  }

  /**
   * Adds a level's projection, if it needs one. At the limit, it evicts the oldest of other code.
   */
  project(index: ShardIndex, level: StateLevel): void {
    if (!needsProjection(level)) return;
    if (projectionAt(index, level) !== undefined || !covers(index.spec, level)) return;
    const own = levelIn(this.#type.definition, index.spec);
    const isFull = index.projections.length >= maxProjections;
    const evicted = isFull ? index.projections.find((it) => !isSameLevel(it, own)) : undefined;
    const id = (index.lastProjection ?? 0) + 1;
    const kept = index.projections.filter((it) => it !== evicted);
    const projections = [...kept, newProjection(id, level, this.#primaryTerm.isEmpty(recordRows))];
    this.update(index, { projections, lastProjection: id });
  }

  /** Has an index built again from scratch. */
  rebuild({ id, spec }: ShardIndex): void {
    const indexes = this.all.map((it) => it.id === id ? this.#create(spec, it.convertedAt) : it);
    this.#store(indexes, this.#stored!.lineage);
  }

  /** Forgets an index. Its rows are garbage from now on. */
  remove({ id }: ShardIndex): void {
    this.#store(this.all.filter((it) => it.id !== id), this.#stored!.lineage);
  }

  /** Gives up all entries, before a restore replaces the sessions. */
  makeVoid(): void {
    if (this.#stored?.lineage !== voidLineage) this.#store(this.all, voidLineage);
  }

  /** Takes over the indexes of replaced shards. They are built once the records are loaded. */
  inherit(indexes: readonly InheritedIndex[]): void {
    const parts = Map.groupBy(indexes, (it) => it.spec.signature).values();
    const created = Array.from(parts, (all) => {
      const convertedAt = new Set(all.flatMap((it) => it.convertedAt ?? []));
      return this.#create(all.map((it) => it.spec).reduce(mergeSpecs), [...convertedAt]);
    });
    if (created.length > 0) this.#store(created, voidLineage);
  }

  get #lineage(): number {
    return this.#primaryTerm.primary.lineage;
  }

  #create(spec: IndexSpec, convertedAt?: readonly number[]): ShardIndex {
    const isEmpty = this.#primaryTerm.isEmpty(recordRows);
    // Code that declares partitions must be able to query them, even if the shards no longer have
    // any.
    const isPartitioned = this.#type.definition.session.partitioned ||
      this.#primaryTerm.layout?.partitioned;
    return {
      spec,
      id: this.#type.host.randomBytes(idLength).toBase64({ alphabet: "base64url" })
        .slice(0, idLength),
      secret: this.#dependencies.secret(),
      ...findsUnordered(spec) && { hasUnordered: true },
      ...isPartitioned && { isPartitioned: true },
      position: isEmpty ? undefined : recordsStart,
      sessionsRead: 0,
      filled: isEmpty ? levelOf(spec) : undefined,
      isDropping: false,
      round: undefined,
      claimedRound: undefined,
      migrations: 0,
      hasAllClaims: false,
      projections: [],
      convertedAt,
    };
  }

  /**
   * Returns an older index with a backfill of the sessions that lack its ordered field, if it needs
   * one.
   */
  #withUnorderedBackfill(index: ShardIndex): ShardIndex {
    if (index.hasUnordered || index.isDropping || !findsUnordered(index.spec)) return index;
    return { ...index, hasUnordered: true, position: recordsStart, sessionsRead: 0 };
  }

  /** Merges a host's declaration into an index. One that is being dropped starts from scratch. */
  #updated(index: ShardIndex, given: IndexSpec): ShardIndex {
    if (index.isDropping) return this.#create(given);
    const spec = mergeSpecs(index.spec, given);
    return spec === index.spec ? index : { ...index, spec };
  }

  #store(
    indexes: readonly ShardIndex[],
    lineage: number | undefined,
    rows: readonly Row[] = [],
  ): void {
    const stored = { version: formatVersions["session indexes"], lineage, indexes };
    const value = encode({ ...stored, indexes: indexes.map(toStoredIndex) });
    this.#primaryTerm.write([...rows, writeOf(catalogRow, value)]);
    this.#hasUnsavedConversion = false;
    this.#adopt(stored);
  }

  #adopt(stored: CatalogOf<ShardIndex>): void {
    this.#stored = stored;
    this.active = this.isVoid ? [] : stored.indexes.filter((it) => !it.isDropping);
  }
}

/**
 * Reads the active indexes of a copy that need not be the primary. It leaves out legacy indexes.
 */
export function committedIndexes(read: ReadRow, lineage: number): ShardIndex[] {
  const value = read(catalogRow);
  if (value === undefined) return [];
  const stored = decode(value) as CatalogOf<StoredIndex>;
  checkFormat("session indexes", "a shard", stored.version);
  if (stored.lineage !== lineage) return [];
  return stored.indexes.flatMap((it) => {
    if (it.isDropping || it.projections === undefined) return [];
    return { ...it, projections: it.projections.map(fromStoredProjection) };
  });
}

/** Returns the highest state version that a shard's part of an index has heard of. */
export function knownVersion(
  { spec, undeclaredVersion = 1 }: Pick<ShardIndex, "spec" | "undeclaredVersion">,
): number {
  return Math.max(spec.stateVersion, undeclaredVersion);
}

/** Returns only the level of a spec or a projection. */
export function levelOf({ stateVersion, defaulted, unchangedSince }: StateLevel): StateLevel {
  return { stateVersion, defaulted, unchangedSince };
}

function toStoredIndex(index: ShardIndex): StoredIndex {
  return { ...index, projections: index.projections.map(toStoredProjection) };
}

function fromStoredIndex(primaryTerm: Term, stored: StoredIndex): ShardIndex {
  if (stored.projections === undefined) {
    return { ...stored, ...convertLegacyIndex(primaryTerm, stored) };
  }
  return { ...stored, projections: stored.projections.map(fromStoredProjection) };
}

function tooManyIndexes(type: string, spec: IndexSpec): MycnetError {
  const message = `${labelOf(type, spec)} cannot be added: the type has ${maxIndexes} already`;
  return new MycnetError("too_large", message, {
    remedy: "Drop those that no host declares with `mycnet sessions drop-index`.",
  });
}
