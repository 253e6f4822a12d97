/**
 * The keys of a shard's index rows.
 *
 * A _mark_ is a row that notes something about one session. `<id>` is random, and new for each
 * build from scratch.
 *
 * | row                        | meaning                                                        |
 * |----------------------------|----------------------------------------------------------------|
 * | `x`                        | the catalog                                                    |
 * | `x<id>e<hash><position>`   | an entry. Its _position_ is its ordered value, a space and key |
 * | `x<id>v`                   | the highest state version of its sessions, unless that is 1    |
 * | `x<id>m <key>`             | the session's entries in the projections where they differ     |
 * | `x<id>n<projection> <key>` | the session has changed, and has to be converted again         |
 * | `x<id>b<projection> <key>` | the session cannot be converted, and why                       |
 * | `x<id>p <key>`             | the session cannot be indexed, and why                         |
 * | `x<id>c<hash>`             | the shards that have claimed a unique term                     |
 * | `x<id>t<hash>`             | this shard's claim of a unique term has to be updated          |
 * | `x<id>d<hash>`             | a unique term that several sessions have                       |
 *
 * In a partitioned type, each entry has a twin whose term includes the partition. So a query of a
 * small partition skips no entries of a large one.
 *
 * A state key encrypts rows' values but not their keys. So `<hash>` is a keyed hash of the term,
 * whose secret is in the catalog's value.
 *
 * A range ends with a character that sorts after all that can follow its prefix: `~` after a
 * letter, and `!` after a space.
 */
import { encode } from "@mycnet/protocols/codec";
import type { Row } from "@mycnet/protocols/sessions";
import { partitionOf } from "../../../shared/shards/placement.ts";
import { groupedRowsMark, groupLength, type RowRange } from "../../shards/rows/row_order.ts";
import { allPositions, decodeText, encodeText, type PositionRange } from "./encoding.ts";
import type { Entries, Places } from "./entries.ts";
import { termHash } from "./term_hashes.ts";

export const catalogRow: string = groupedRowsMark;
export const idLength = 6;
/** The rows of all indexes. */
export const indexRows: RowRange = { after: catalogRow, before: `${catalogRow}~` };

/** The letters `o` and `f` are taken too: see legacy.ts. */
const kinds = {
  entry: "e",
  conversions: "m",
  changed: "n",
  failed: "b",
  problem: "p",
  claim: "c",
  todo: "t",
  duplicate: "d",
} as const;
/** The length of a row's key up to its kind. */
const headLength = catalogRow.length + idLength + 1;
/** The value of a row that only has to exist. */
export const present: Uint8Array = Uint8Array.of(1);

/** The kinds of row that are about one session in one projection. */
export type ProjectionMark = "changed" | "failed";
/** The kinds of row that are about one term. */
export type TermRowKind = "entry" | "claim" | "todo" | "duplicate";

/** What the keys of an index's rows depend on. */
export interface RowSpace {
  readonly id: string;
  readonly secret: string;
  readonly isPartitioned?: boolean | undefined;
}

/** Returns the key of a term's row. For entries, it is the start of their keys. */
export function termRow(space: RowSpace, kind: TermRowKind, term: string): string {
  return kindPrefix(space, kind) + termHash(space.secret, term);
}

/** Returns the start of the rows of one kind, before their term. */
export function kindPrefix({ id }: RowSpace, kind: TermRowKind): string {
  return catalogRow + id + kinds[kind];
}

/** True for the catalog, and for the rows that tell whether an index's entries are complete. */
export function affectsReadiness(row: string): boolean {
  const kind = row[headLength - 1];
  const isOfTerm = kind === kinds.entry || kind === kinds.claim || kind === kinds.todo;
  return row.startsWith(catalogRow) && !isOfTerm;
}

/** Returns the key of the mark that says why a session cannot be indexed. */
function problemRow({ id }: RowSpace, key: string): string {
  return `${catalogRow}${id}${kinds.problem} ${encodeText(key)}`;
}

/** Returns the key of the row with an index's highest state version. */
export function versionRow({ id }: RowSpace): string {
  return `${catalogRow}${id}v`;
}

/** Returns the key of the row with a session's conversions. */
export function conversionsRow({ id }: RowSpace, key: string): string {
  return `${catalogRow}${id}${kinds.conversions} ${encodeText(key)}`;
}

/** Returns a projection's marks of one kind. */
export function projectionMarks(
  { id }: RowSpace,
  kind: ProjectionMark,
  projection: number,
): RowRange {
  const head = `${catalogRow}${id}${kinds[kind]}${projection}`;
  return { after: head, before: `${head}!` };
}

/** Returns the key of a projection's mark of a session. */
export function projectionMark(
  space: RowSpace,
  kind: ProjectionMark,
  projection: number,
  key: string,
): string {
  const { after: prefix } = projectionMarks(space, kind, projection);
  return `${prefix} ${encodeText(key)}`;
}

/** Returns the id of the projection that a mark belongs to. */
export function projectionOfMark(row: string): number {
  return Number.parseInt(row.slice(headLength));
}

/** Returns all rows of one kind. */
export function rowsOfKind({ id }: RowSpace, kind: keyof typeof kinds): RowRange {
  return rowsOfLetter(id, kinds[kind]);
}

/** Returns the rows of an index whose kind has a letter. */
export function rowsOfLetter(id: string, letter: string): RowRange {
  const head = catalogRow + id;
  return { after: head + letter, before: head + String.fromCharCode(letter.charCodeAt(0) + 1) };
}

/** Returns all rows of the index that a row belongs to, with its id. */
export function rowsOfSameIndex(row: string): { id: string; range: RowRange } {
  const head = row.slice(0, headLength - 1);
  return { id: head.slice(catalogRow.length), range: { after: head, before: `${head}~` } };
}

/** Returns the entries of a term at some positions. */
export function entryRows(
  space: RowSpace,
  term: string,
  { after, before }: PositionRange = allPositions,
): RowRange {
  const group = termRow(space, "entry", term);
  return { after: group + after, before: group + before };
}

/** Returns the term under which a partition, or the whole type, has the entries of a term. */
export function termWithin(partition: string | undefined, term: string): string {
  return partition === undefined ? term : `/${partition}/${term}`;
}

/** Returns the terms under which a session has entries. */
export function storedTerms(space: RowSpace, key: string, { terms }: Places): readonly string[] {
  const partition = space.isPartitioned ? partitionOf(key) : undefined;
  return partition === undefined
    ? terms
    : [...terms, ...terms.map((it) => termWithin(partition, it))];
}

/** Returns the position of a session's entries. */
export function positionOf({ order }: Places, key: string): string {
  return `${order} ${encodeText(key)}`;
}

/** Returns the position of an entry's row. */
export function positionOfEntry(row: string): string {
  return row.slice(groupLength);
}

/** Returns the session of an entry's or a mark's row, or of a position. */
export function sessionIn(row: string): string {
  return decodeText(row.slice(row.lastIndexOf(" ") + 1));
}

/** Adds the writes that replace a session's entries to `rows`, if it has no conversions. */
export function addEntryWrites(
  space: RowSpace,
  key: string,
  before: Entries,
  after: Entries,
  rows: Row[],
): void {
  const hasMoved = before.order !== after.order;
  const oldTerms = storedTerms(space, key, before);
  const newTerms = storedTerms(space, key, after);
  for (const term of oldTerms) {
    if (!hasMoved && newTerms.includes(term)) continue;
    rows.push(writeOf(termRow(space, "entry", term) + positionOf(before, key), undefined));
  }
  for (const term of newTerms) {
    if (!hasMoved && oldTerms.includes(term)) continue;
    rows.push(writeOf(termRow(space, "entry", term) + positionOf(after, key), present));
  }
}

/** Adds the write that stores or deletes the mark of a session's problem to `rows`. */
export function addMarkWrites(
  space: RowSpace,
  key: string,
  before: Entries,
  after: Entries,
  rows: Row[],
): void {
  // An outdated state reports no problem, but may have been marked while its version was the
  // newest.
  const mayBeMarked = before.isOutdated ? before.terms.length === 0 : before.problem !== undefined;
  const problem = after.isOutdated ? undefined : after.problem;
  if (problem !== undefined) rows.push(writeOf(problemRow(space, key), encode(problem.message)));
  else if (mayBeMarked) rows.push(writeOf(problemRow(space, key), undefined));
}

/** Returns the write that stores or deletes a row. */
export function writeOf(key: string, value: Uint8Array | undefined): Row {
  return { key, value, due: 0 };
}
