/**
 * Encodes and decodes snapshots in chunks.
 *
 * Encoding many megabytes at once would block the event loop. Chunks are also the unit of transfer
 * to a voter that has fallen behind. Each chunk is one MessagePack array. The first holds the
 * version, the revision and the number of sessions; the sessions follow, and then the entries.
 */
import { CodecError, decode, encode } from "../codec/mod.ts";
import { recoveryMark } from "./commands.ts";
import { restoreFloor } from "./floor.ts";
import { formerSession } from "./leases.ts";
import type { CoordinationSnapshot, TableEntry } from "./state.ts";

/** The snapshot format version. */
const version = 2;
/** A chunk ends with the entry that takes it past this size, in bytes. */
const pieceBytes = 256 * 1024;

/** Encodes a snapshot lazily, chunk by chunk. */
export function* encodeSnapshot(
  { group, recoveries, revision, sessions, entries }: CoordinationSnapshot,
): Generator<Uint8Array<ArrayBuffer>, void, undefined> {
  yield encode([version, revision, sessions.length, group, recoveries], "head");
  yield* inPieces(sessions, (it) => 100 + 30 * it.outcomes.length, (it) => [
    it.id,
    it.owner,
    it.ttlMs,
    it.answered,
    it.outcomes.map(([sequence, it]) => [sequence, it.revision, it.held, it.refused ?? null]),
  ]);
  yield* inPieces(
    entries,
    (it) => 100 + it.table.length + it.key.length + it.value.length,
    (it) => [it.table, it.key, it.value, it.created, it.revision, it.session],
  );
}

function* inPieces<T>(
  items: readonly T[],
  sizeOf: (item: T) => number,
  rowOf: (item: T) => unknown,
) {
  let piece: unknown[] = [];
  let bytes = 0;
  for (const item of items) {
    piece.push(rowOf(item));
    bytes += sizeOf(item);
    if (bytes < pieceBytes) continue;
    yield encode(piece, "snapshot");
    [piece, bytes] = [[], 0];
  }
  if (piece.length > 0) yield encode(piece, "snapshot");
}

/**
 * The version of a snapshot, from the first two bytes of its first piece: a MessagePack list of at most
 * 15 items that starts with a number below 128. Undefined for other bytes.
 */
export function snapshotVersion(head: Uint8Array): number | undefined {
  return head[0] >> 4 === 0x9 && head[1] < 0x80 ? head[1] : undefined;
}

/** Decodes a snapshot chunk by chunk. */
export class SnapshotReader {
  #head: Omit<CoordinationSnapshot, "entries" | "sessions"> & { sessions: number } | undefined;
  readonly #sessions: CoordinationSnapshot["sessions"][number][] = [];
  readonly #entries: TableEntry[] = [];

  /**
   * Adds the next chunk.
   * @throws {CodecError} if {@linkcode encodeSnapshot} did not write it.
   */
  add(piece: Uint8Array): void {
    // deno-lint-ignore no-explicit-any -- it is what a voter wrote, or the destructuring throws.
    const read = decode(piece) as any[];
    if (this.#head === undefined) {
      const [written, revision, sessions, group, recoveries] = read;
      if (written !== version) {
        throw new CodecError(
          `the snapshot has version ${written}; this release reads version ${version}`,
        );
      }
      this.#head = { group, recoveries, revision, sessions };
      return;
    }
    if (this.#sessions.length < this.#head.sessions) {
      this.#sessions.push(...read.map(readSession));
      return;
    }
    for (const [table, key, value, created, revision, session] of read) {
      this.#entries.push({ table, key, value, created, revision, session });
    }
  }

  /**
   * Returns the decoded snapshot.
   * @throws {CodecError} if nothing was read.
   */
  end(): CoordinationSnapshot {
    if (this.#head === undefined) throw new CodecError("an empty snapshot");
    return { ...this.#head, sessions: this.#sessions, entries: this.#entries };
  }
}

// deno-lint-ignore no-explicit-any -- as above.
function readSession([id, owner, ttlMs, answered, outcomes]: any[]) {
  return {
    id,
    owner,
    ttlMs,
    answered,
    // deno-lint-ignore no-explicit-any -- as above.
    outcomes: outcomes.map(([sequence, revision, held, refused]: any[]) => [
      sequence,
      refused === null ? { revision, held } : { revision, held, refused },
    ]),
  };
}

/**
 * The revisions that a recovery skips: more than the lost majority can have used since this state.
 */
const skippedRevisions = 2 ** 32;

/**
 * Builds the snapshot from which a group restarts after quorum loss or from a backup. It keeps the
 * tables but drops session-bound entries, whose owners' state is unknown. Its revisions and lock
 * epochs are higher than all earlier ones.
 * @param present the latest known state of the group, whichever snapshot is restored.
 * @param group the new, random group id.
 * @param wallMs Unix time. Revisions start no lower than its {@linkcode restoreFloor}, which keeps
 * them above those of an earlier recovery or restore that was also lost.
 */
export function recoveredSnapshot(
  { recoveries, revision, entries }: CoordinationSnapshot,
  present: Pick<CoordinationSnapshot, "recoveries" | "revision">,
  group: string,
  wallMs: number,
): CoordinationSnapshot {
  const known = Math.max(revision, present.revision);
  // Skipping beyond the floor would pass that of a restore soon afterwards.
  const floor = restoreFloor(wallMs);
  const first = floor > known ? floor : known + skippedRevisions;
  return {
    group,
    recoveries: Math.max(recoveries, present.recoveries) + 1,
    revision: first,
    sessions: [{ ...formerSession, answered: 1, outcomes: [] }],
    entries: [
      ...entries.filter((it) => it.session === 0 && it.table !== recoveryMark.table),
      { ...recoveryMark, value: new Uint8Array(), created: first, revision: first, session: 0 },
    ],
  };
}
