/**
 * The indexes that a shard maintains, and how far each is built.
 *
 * The catalog is a row of the shard, so every primary maintains the same indexes, whatever its
 * code declares. A loss or a restore makes it _void_: no entry counts then, and all of its indexes
 * are built again under new ids.
 */
import { decode, encode } from "@mycnet/protocols/codec";
import type { Row } from "@mycnet/protocols/sessions";
import { indexLimits, MycnetError } from "../../../../core/mod.ts";
import { checkFormat, formatVersions } from "../../../shared/storage/formats.ts";
import type { SessionType } from "../handlers/session_type.ts";
import { recordRows } from "../../shards/rows/row_order.ts";
import type { Term } from "../../shards/term/term.ts";
import {
  fromStoredProjection,
  isSameLevel,
  maxProjections,
  needsProjection,
  newProjection,
  type Projection,
  projectionAt,
  projectionsFormat,
  type StoredProjection,
  toStoredProjection,
} from "./projections.ts";
import { catalogRow, idLength, rowsOfKind, type RowSpace, writeOf } from "./rows.ts";
import { covers, type IndexSpec, labelOf, levelIn, mergeSpecs, type StateLevel } from "./spec.ts";

/** Leaves room for a second definition of each index during a deploy. */
const maxIndexes = 2 * indexLimits.indexes;

/** One shard's part of an index. */
export interface ShardIndex extends RowSpace {
  readonly spec: IndexSpec;
  /** The record after which the backfill continues. Undefined once it has ended. */
  readonly position: string | undefined;
  /** The number of sessions that the backfill has read. */
  readonly sessionsRead: number;
  /**
   * Set once a backfill has ended, so that every session has its entries. At format 5, all sessions
   * that are not up to date for this level are marked.
   */
  readonly filled: StateLevel | undefined;
  /** True once a drop has begun. The index is then neither maintained nor enforced. */
  readonly isDropping: boolean;
  /** For a unique index: the latest round of claims that it has started, and that it has finished. */
  readonly round: string | undefined;
  readonly claimedRound: string | undefined;
  /** Format 5: rises when a migration may change unique terms, which then needs a new round. */
  readonly migrations: number;
  /** Format 5: true if it has finished its round without a host that could migrate its sessions. */
  readonly awaitsMigration: boolean;
  /** True once all shards have stored their claims of the terms that hash to this one. */
  readonly hasAllClaims: boolean;
  /** The `lossesOf` all shards when that round ended. A later loss may bring back released terms. */
  readonly claimedLosses?: string;
  /** For a unique index: the highest state version of any shard, if that is above the spec's. */
  readonly undeclaredVersion?: number;
  /** The id of its latest projection. */
  readonly lastProjection?: number;
  /** The latest state versions whose `migrate` was seen to change indexed values. */
  readonly convertedAt?: readonly number[] | undefined;
}

/** What resharding keeps of an index. */
export type InheritedIndex = Pick<ShardIndex, "spec" | "convertedAt">;

/** The catalog, with its projections in the form for memory or for its row. */
interface CatalogOf<Form> {
  readonly version: number;
  /** The history that its entries belong to. Undefined if it is void. */
  readonly lineage: number | undefined;
  readonly indexes: readonly IndexOf<Form>[];
}

type IndexOf<Form> = Omit<ShardIndex, "projections"> & {
  readonly projections?: readonly Form[] | undefined;
};

/** The catalog of one term. Writes throw as `Term.append`, and change nothing then. */
export class Catalog {
  /** The indexes that are maintained. The array is replaced when any of them changes. */
  active: readonly ShardIndex[] = [];
  readonly #type: SessionType;
  readonly #term: Term;
  readonly #secret: () => string;
  #stored: CatalogOf<Projection> | undefined;

  /** @param secret returns the secret for a new index. */
  constructor(type: SessionType, term: Term, secret: () => string) {
    this.#type = type;
    this.#term = term;
    this.#secret = secret;
    const value = term.read(catalogRow);
    if (value === undefined) return;
    const stored = decode(value) as CatalogOf<StoredProjection>;
    checkFormat("session indexes", `shard ${term.primary.shard}`, stored.version);
    this.#adopt(mapProjections(stored, fromStoredProjection));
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
      this.isVoid && !it.isDropping ? this.#create(it.spec, it.convertedAt) : this.#upgraded(it)
    );
    let refused: IndexSpec | undefined;
    for (const spec of specs) {
      const at = indexes.findIndex((it) => it.spec.signature === spec.signature);
      if (at >= 0) indexes[at] = this.#updated(indexes[at], spec);
      else if (indexes.length < maxIndexes) indexes.push(this.#create(spec));
      else refused = spec;
    }
    if (this.isVoid || indexes.some((it, at) => it !== this.all[at])) {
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
    if (index?.projections === undefined) return;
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

  /** Adds a level's projection, if it needs one. At the limit, the oldest of other code goes. */
  project(index: ShardIndex, level: StateLevel): void {
    if (index.projections === undefined || !needsProjection(level)) return;
    if (projectionAt(index, level) !== undefined || !covers(index.spec, level)) return;
    const own = levelIn(this.#type.definition, index.spec);
    const isFull = index.projections.length >= maxProjections;
    const evicted = isFull ? index.projections.find((it) => !isSameLevel(it, own)) : undefined;
    const id = (index.lastProjection ?? 0) + 1;
    const kept = index.projections.filter((it) => it !== evicted);
    const projections = [...kept, newProjection(id, level, this.#term.isEmpty(recordRows))];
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
    if (this.#stored?.lineage !== undefined) this.#store(this.all, undefined);
  }

  /** Takes over the indexes of replaced shards. They are built once the records are loaded. */
  inherit(indexes: readonly InheritedIndex[]): void {
    const parts = Map.groupBy(indexes, (it) => it.spec.signature).values();
    const created = Array.from(parts, (all) => {
      const convertedAt = new Set(all.flatMap((it) => it.convertedAt ?? []));
      return this.#create(all.map((it) => it.spec).reduce(mergeSpecs), [...convertedAt]);
    });
    if (created.length > 0) this.#store(created, undefined);
  }

  get #lineage(): number {
    return this.#term.primary.lineage ?? 0;
  }

  /** An earlier primary may have learned of the format before this node. */
  get #hasProjections(): boolean {
    return this.#type.format() >= projectionsFormat || (this.#stored?.version ?? 1) > 1;
  }

  /** Takes an index from format 5 to projections. One whose migration had ended keeps answering. */
  #upgraded(index: ShardIndex): ShardIndex {
    if (index.projections !== undefined || !this.#hasProjections) return index;
    const { spec, filled, round, hasAllClaims } = index;
    const isMigrated = filled !== undefined && covers(filled, spec) &&
      this.#term.isEmpty(rowsOfKind(index, "outdated")) &&
      this.#term.isEmpty(rowsOfKind(index, "lacksDefault"));
    const confirmedRound = isMigrated && hasAllClaims ? round : undefined;
    const first = { ...newProjection(1, spec, isMigrated), confirmedRound };
    const projections = needsProjection(spec) ? [first] : [];
    return { ...index, projections, lastProjection: 1, awaitsMigration: false };
  }

  #create(spec: IndexSpec, convertedAt?: readonly number[]): ShardIndex {
    const isEmpty = this.#term.isEmpty(recordRows);
    // Code that queries partitions keeps its answers when the type stops being partitioned.
    const isPartitioned = this.#type.definition.session.partitioned ||
      this.#term.layout?.partitioned;
    return {
      spec,
      id: this.#type.host.randomBytes(idLength).toBase64({ alphabet: "base64url" })
        .slice(0, idLength),
      secret: this.#secret(),
      ...isPartitioned && { isPartitioned: true },
      position: isEmpty ? undefined : recordRows[0],
      sessionsRead: 0,
      filled: isEmpty ? levelOf(spec) : undefined,
      isDropping: false,
      round: undefined,
      claimedRound: undefined,
      migrations: 0,
      awaitsMigration: false,
      hasAllClaims: false,
      ...this.#hasProjections && { projections: [], convertedAt },
    };
  }

  #updated(index: ShardIndex, given: IndexSpec): ShardIndex {
    if (index.isDropping) return this.#create(given);
    const spec = mergeSpecs(index.spec, given);
    if (spec === index.spec) return index;
    if (index.projections !== undefined || covers(index.spec, spec)) return { ...index, spec };
    const migration = spec.stateVersion > index.spec.stateVersion && beforeMigration(index);
    return { ...index, spec, position: recordRows[0], sessionsRead: 0, ...migration };
  }

  #store(
    indexes: readonly ShardIndex[],
    lineage: number | undefined,
    rows: readonly Row[] = [],
  ): void {
    const version = this.#hasProjections ? formatVersions["session indexes"] : 1;
    const stored = { version, lineage, indexes };
    const value = encode(mapProjections(stored, toStoredProjection));
    this.#term.write([...rows, writeOf(catalogRow, value)]);
    this.#adopt(stored);
  }

  #adopt(stored: CatalogOf<Projection>): void {
    this.#stored = stored;
    this.active = this.isVoid ? [] : stored.indexes.filter((it) => !it.isDropping);
  }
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

/** Returns the change after which no unique term is handed out until all sessions are migrated. */
export function beforeMigration({ migrations }: ShardIndex): Partial<ShardIndex> {
  return { migrations: migrations + 1, awaitsMigration: false, hasAllClaims: false };
}

function mapProjections<From, To>(
  catalog: CatalogOf<From>,
  convert: (it: From) => To,
): CatalogOf<To> {
  const indexes = catalog.indexes.map((it) =>
    it.projections ? { ...it, projections: it.projections.map(convert) } : it as IndexOf<never>
  );
  return { ...catalog, indexes };
}

function tooManyIndexes(type: string, spec: IndexSpec): MycnetError {
  const message = `${labelOf(type, spec)} cannot be added: the type has ${maxIndexes} already`;
  return new MycnetError("too_large", message, {
    remedy: "Drop those that no host declares with `mycnet sessions drop-index`.",
  });
}
