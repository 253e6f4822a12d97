/**
 * Opens an index query on in-sync copies of shards, which need not be primaries.
 *
 * A copy cannot wait for a transaction or write anything. So it declines the query, which then goes
 * to the primary, while the index is built, while a changed session awaits its conversion, and
 * while a prepared transaction may change the result.
 *
 * A copy may also lag behind its log. A query waits only for the unapplied log entries that concern
 * it: those that change an index's status, an entry of the queried values, or a returned session.
 */
import { recordRow, sessionOfRow } from "@mycnet/protocols/sessions";
import type { ConfirmedCopy, CopyReader } from "../../shards/reads/copy_reader.ts";
import type { SessionType } from "../handlers/session_type.ts";
import { committedIndexes, type ShardIndex } from "./catalog.ts";
import { entriesOfRow } from "./shard_indexes.ts";
import { answering, type Projection } from "./projections.ts";
import { checkStatesFit } from "./readiness.ts";
import { hasDiverged, readNewestVersion } from "./state_versions.ts";
import { type EntriesInput, type HostPage, termsOf } from "./requests.ts";
import { affectsReadiness, projectionMarks, rowsOfKind } from "./rows.ts";
import { mayHaveTerm, type OpenQuery, type Part } from "./shard_queries.ts";
import { asStored } from "./spec.ts";
import { TermGroups, TermHashes } from "./term_groups.ts";

/** The status of one index in a copy. */
interface IndexStatus {
  readonly index: ShardIndex;
  /** True if every session has its entries. */
  readonly isWhole: boolean;
  readonly newestVersion: number;
  /** The projections that have sessions to convert again. */
  readonly outdated: readonly Projection[];
}

/** The indexes of one copy. They are read again when a row that affects them has changed. */
class CopyIndexes {
  readonly #reader: CopyReader;
  readonly #statuses: () => Map<string, IndexStatus>;

  constructor(reader: CopyReader) {
    this.#reader = reader;
    this.#statuses = reader.derived(affectsReadiness, () => new Map());
  }

  find(signature: string): IndexStatus | undefined {
    const statuses = this.#statuses();
    const status = statuses.get(signature) ?? this.#read(signature);
    // Any node may name a signature, so those of no index are not kept.
    if (status !== undefined) statuses.set(signature, status);
    return status;
  }

  #read(signature: string): IndexStatus | undefined {
    const { copy, lineage } = this.#reader;
    const read = (key: string): Uint8Array | undefined => copy.get(key);
    const index = committedIndexes(read, lineage).find((it) => it.spec.signature === signature);
    if (index === undefined) return undefined;
    const hasProblem = copy.scan(rowsOfKind(index, "problem")).some(() => true);
    const isOutdated = ({ id }: Projection): boolean =>
      copy.scan(projectionMarks(index, "changed", id)).some(() => true);
    return {
      index,
      isWhole: index.filled !== undefined && !hasProblem,
      newestVersion: readNewestVersion(read, index),
      outdated: index.projections.filter(isOutdated),
    };
  }
}

const indexesOfCopies = new WeakMap<CopyReader, CopyIndexes>();

/** Returns what opens a query on some copies. */
export function onCopies(type: SessionType, copies: readonly ConfirmedCopy[]): OpenQuery {
  return (input) => {
    checkStatesFit(type, input);
    const hashes = new TermHashes(input);
    const parts = copies.map((it) => partOfCopy(type, it, input, hashes));
    return {
      parts,
      async untilCurrent() {
        const behind = copies.filter((it, at) => it.lacksChangeOf(parts[at].groups.has));
        await Promise.all(behind.map((it) => it.catchUp()));
      },
      catchUpWith: (items) => catchUpWith(copies, items),
    };
  };
}

async function catchUpWith(
  copies: readonly ConfirmedCopy[],
  items: HostPage["items"],
): Promise<boolean> {
  if (!copies.some((it) => it.hasSkipped)) return false;
  const rows = new Set(items.map(([_position, [key]]) => recordRow(key)));
  const behind = copies.filter((it) => it.lacksChangeOf((row) => rows.has(row)));
  await Promise.all(behind.map((it) => it.catchUp()));
  return behind.length > 0;
}

function partOfCopy(
  type: SessionType,
  confirmed: ConfirmedCopy,
  input: EntriesInput,
  hashes: TermHashes,
): Part {
  const { reader } = confirmed;
  const indexes = indexesOfCopies.getOrInsertComputed(reader, () => new CopyIndexes(reader));
  confirmed.check();
  const status = indexes.find(input.signature);
  const within = status && completeViewFor(status, input);
  if (status === undefined || within === undefined) throw reader.decline();
  const { index } = status;
  const part: Part = {
    type,
    shard: reader.shard,
    copy: reader.copy,
    index,
    groups: new TermGroups(reader.copy, index, hashes),
    within,
    currentIndex() {
      confirmed.check();
      const current = indexes.find(input.signature)?.index;
      if (current === undefined) throw reader.decline();
      return current;
    },
    hasExpired: (record) => confirmed.hasExpired(type, record),
  };
  if (isChangedByPrepared(reader, part, termsOf(input))) throw reader.decline();
  return part;
}

/** Returns the view of the index that gives the caller a complete answer, if the copy has one. */
function completeViewFor(status: IndexStatus, input: EntriesInput): Part["within"] | undefined {
  const { index, isWhole, newestVersion, outdated } = status;
  // || An operator's query sees the index as the primary's code does, so it goes there.
  if (!isWhole || input.stateVersion === asStored.stateVersion) return undefined;
  if (input.partition !== undefined && !index.isPartitioned) return undefined;
  if (hasDiverged(index, newestVersion, input.stateVersion)) return undefined;
  const within = answering(index, input);
  return outdated.some((it) => it === within) ? undefined : within;
}

function isChangedByPrepared(reader: CopyReader, part: Part, terms: readonly string[]): boolean {
  const { prepared } = reader;
  if (prepared.length === 0) return false;
  const matches = (value: Uint8Array | undefined): boolean =>
    mayHaveTerm(part, entriesOfRow(part.index, value), terms);
  return prepared.flatMap((it) => it.rows)
    .filter((row) => sessionOfRow(row.key) !== undefined)
    .some((row) => matches(row.value) || matches(reader.copy.peek(row.key)));
}
