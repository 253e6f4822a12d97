/**
 * What members of a group say to each other, and its bytes.
 *
 * Numbers are big-endian. Every message begins with the version (1 byte), its type (1), and `from`,
 * `to` and `term` (8 each); then, by type:
 *
 *   1 vote_request       flags (1: 1 pre, 2 transfer), last index (8), last term (8)
 *   2 vote_response      flags (1: 1 pre, 2 granted)
 *   3 append_request     previous index (8), previous term (8), commit index (8), round (8),
 *                        then entries to the end: term (8), kind (1), length (4), payload
 *   4 append_response    flags (1: 1 matches), previous index (8), index (8), term there (8), round (8)
 *   5 snapshot_request   index (8), term there (8), length of the membership (4), the membership,
 *                        offset (8), flags (1: 1 last), then the piece to the end
 *   6 snapshot_response  index (8), offset of the piece (8), offset of the next one (8)
 *   7 timeout_now
 *
 * The first four are the paper's RequestVote and AppendEntries (figure 3.1 of the dissertation), the
 * fifth is InstallSnapshot (figure 5.3), the last TimeoutNow (section 3.10). Members trust each other
 * to keep to the protocol, as Raft must; bytes that break the layout are refused all the same.
 */
import { ByteReader, ByteWriter } from "./bytes.ts";
import { decodeMembership, encodeMembership } from "./membership.ts";
import type { LogPosition, RaftEntry, RaftEntryKind, RaftSnapshot } from "./entry.ts";

/** What every message says. */
export interface RaftHeader {
  /** Who says it. */
  readonly from: number;
  /** To whom: a member's id, so that nothing reaches another member which now is at its place. */
  readonly to: number;
  /** The sender's term. */
  readonly term: number;
}

/** Asks for a vote. */
export interface VoteRequest extends RaftHeader {
  /** Which message this is. */
  readonly type: "vote_request";
  /** True: would you vote for me in the next term? Nothing is promised by the answer. */
  readonly pre: boolean;
  /** True: the leader itself has asked me to take over. */
  readonly transfer: boolean;
  /** The end of the candidate's log. */
  readonly last: LogPosition;
}

/** Gives a vote or denies it. */
export interface VoteResponse extends RaftHeader {
  /** Which message this is. */
  readonly type: "vote_response";
  /** As asked. */
  readonly pre: boolean;
  /** Whether the vote is given. */
  readonly granted: boolean;
}

/** The leader's entries; without any, its heartbeat. */
export interface AppendRequest extends RaftHeader {
  /** Which message this is. */
  readonly type: "append_request";
  /** What stands in the log before the entries. */
  readonly previous: LogPosition;
  /** Up to where the leader's log is committed. */
  readonly commitIndex: number;
  /** Counts the leader's questions whether it still leads. */
  readonly round: number;
  /** One after the other, the first behind `previous`. */
  readonly entries: readonly RaftEntry[];
}

/** What a member has of the leader's log. */
export interface AppendResponse extends RaftHeader {
  /** Which message this is. */
  readonly type: "append_response";
  /** Whether its log had the entry before those that were sent. */
  readonly matches: boolean;
  /** The index of that entry. */
  readonly previousIndex: number;
  /**
   * If it matches: up to where the log is the leader's and on disk. If not: the latest place at which it
   * may be the leader's.
   */
  readonly position: LogPosition;
  /** As asked. */
  readonly round: number;
}

/** A part of a snapshot. */
export interface SnapshotPiece {
  /** Of which snapshot. */
  readonly snapshot: RaftSnapshot;
  /** Where in it the bytes stand. */
  readonly offset: number;
  /** The bytes. */
  readonly bytes: Uint8Array;
  /** True if none follow. */
  readonly last: boolean;
}

/** Sends a piece of a snapshot. */
export interface SnapshotRequest extends RaftHeader {
  /** Which message this is. */
  readonly type: "snapshot_request";
  /** What is sent. */
  readonly piece: SnapshotPiece;
}

/** What a member has of a snapshot. */
export interface SnapshotResponse extends RaftHeader {
  /** Which message this is. */
  readonly type: "snapshot_response";
  /** The index of the snapshot. */
  readonly index: number;
  /** Which piece this answers. */
  readonly pieceOffset: number;
  /** Where the next piece should begin. */
  readonly offset: number;
}

/** The leader asks a member to take over: stand for election at once. */
export interface TimeoutNow extends RaftHeader {
  /** Which message this is. */
  readonly type: "timeout_now";
}

/** Anything that members say to each other. */
export type RaftMessage =
  | VoteRequest
  | VoteResponse
  | AppendRequest
  | AppendResponse
  | SnapshotRequest
  | SnapshotResponse
  | TimeoutNow;

const version = 1;
const types: readonly RaftMessage["type"][] = [
  "vote_request",
  "vote_response",
  "append_request",
  "append_response",
  "snapshot_request",
  "snapshot_response",
  "timeout_now",
];
const kinds: readonly RaftEntryKind[] = ["command", "membership", "empty"];
/** The most that anything but entries and pieces takes. */
const usualBytes = 64;
const entryHeaderBytes = 13;
const maxMembershipBytes = 1 << 16;

/** The bytes of a message. */
export function encodeRaftMessage(message: RaftMessage): Uint8Array<ArrayBuffer> {
  const writer = new ByteWriter(usualBytes + bodyBytes(message))
    .byte(version).byte(types.indexOf(message.type) + 1)
    .number(message.from).number(message.to).number(message.term);
  switch (message.type) {
    case "vote_request":
      writer.byte((message.pre ? 1 : 0) | (message.transfer ? 2 : 0));
      writePosition(writer, message.last);
      break;
    case "vote_response":
      writer.byte((message.pre ? 1 : 0) | (message.granted ? 2 : 0));
      break;
    case "append_request":
      writePosition(writer, message.previous);
      writer.number(message.commitIndex).number(message.round);
      for (const { term, kind, payload } of message.entries) {
        writer.number(term).byte(kinds.indexOf(kind)).length(payload.length).bytes(payload);
      }
      break;
    case "append_response":
      writer.byte(message.matches ? 1 : 0).number(message.previousIndex);
      writePosition(writer, message.position);
      writer.number(message.round);
      break;
    case "snapshot_request":
      writePiece(writer, message.piece);
      break;
    case "snapshot_response":
      writer.number(message.index).number(message.pieceOffset).number(message.offset);
      break;
    case "timeout_now":
  }
  return writer.finish();
}

/**
 * Reads a message. Payloads and pieces are parts of `bytes`, which must not change after that.
 * @throws {TypeError} naming the field that breaks the layout.
 */
export function decodeRaftMessage(bytes: Uint8Array): RaftMessage {
  const reader = new ByteReader(bytes);
  const spoken = reader.byte("version");
  if (spoken !== version) throw new TypeError(`version: ${version} expected, not ${spoken}`);
  const type = types[reader.byte("type") - 1];
  if (type === undefined) throw new TypeError(`type: 1 to ${types.length} expected`);
  const header = {
    from: reader.number("from", 1),
    to: reader.number("to", 1),
    term: reader.number("term"),
  };
  const message = readBody(reader, type, header);
  reader.end();
  return message;
}

function readBody(
  reader: ByteReader,
  type: RaftMessage["type"],
  { from, to, term }: RaftHeader,
): RaftMessage {
  switch (type) {
    case "vote_request": {
      const flags = reader.byte("flags", 3);
      const [pre, transfer] = [(flags & 1) !== 0, (flags & 2) !== 0];
      return { type, from, to, term, pre, transfer, last: readPosition(reader, "last") };
    }
    case "vote_response": {
      const flags = reader.byte("flags", 3);
      return { type, from, to, term, pre: (flags & 1) !== 0, granted: (flags & 2) !== 0 };
    }
    case "append_request": {
      const previous = readPosition(reader, "previous");
      const commitIndex = reader.number("commit index");
      const round = reader.number("round");
      const entries = readEntries(reader, previous, term);
      return { type, from, to, term, previous, commitIndex, round, entries };
    }
    case "append_response": {
      const matches = reader.byte("flags", 1) === 1;
      const previousIndex = reader.number("previous index");
      const position = readPosition(reader, "position");
      return {
        type,
        from,
        to,
        term,
        matches,
        previousIndex,
        position,
        round: reader.number("round"),
      };
    }
    case "snapshot_request":
      return { type, from, to, term, piece: readPiece(reader) };
    case "snapshot_response": {
      const index = reader.number("index");
      const pieceOffset = reader.number("piece's offset");
      return { type, from, to, term, index, pieceOffset, offset: reader.number("offset") };
    }
    case "timeout_now":
      return { type, from, to, term };
  }
}

function bodyBytes(message: RaftMessage): number {
  if (message.type === "snapshot_request") return message.piece.bytes.length + 1024;
  if (message.type !== "append_request") return 0;
  return message.entries.reduce((sum, it) => sum + entryHeaderBytes + it.payload.length, 0);
}

function writePosition(writer: ByteWriter, { index, term }: LogPosition): void {
  writer.number(index).number(term);
}

function readPosition(reader: ByteReader, name: string): LogPosition {
  return { index: reader.number(`${name} index`), term: reader.number(`${name} term`) };
}

function writePiece(writer: ByteWriter, { snapshot, offset, bytes, last }: SnapshotPiece): void {
  const membership = encodeMembership(snapshot.membership);
  writePosition(writer, snapshot);
  writer.length(membership.length).bytes(membership).number(offset).byte(last ? 1 : 0).bytes(bytes);
}

function readPiece(reader: ByteReader): SnapshotPiece {
  const position = { index: reader.number("index", 1), term: reader.number("term", 1) };
  const length = reader.length("membership", maxMembershipBytes);
  const membership = decodeMembership(reader.bytes(length, "membership"));
  const offset = reader.number("offset");
  const last = reader.byte("flags", 1) === 1;
  const bytes = reader.bytes(reader.left, "piece");
  return { snapshot: { ...position, membership }, offset, bytes, last };
}

/** Terms never fall along a log, and none is above the leader's own. */
function readEntries(reader: ByteReader, previous: LogPosition, leaderTerm: number): RaftEntry[] {
  const entries: RaftEntry[] = [];
  let { index, term: least } = previous;
  while (reader.left > 0) {
    const term = reader.number("entry's term", Math.max(1, least));
    if (term > leaderTerm) throw new TypeError("entry's term: above the leader's");
    const kind = kinds[reader.byte("entry's kind", kinds.length - 1)]!;
    const payload = reader.bytes(reader.length("entry's length"), "entry's payload");
    if (kind === "membership") decodeMembership(payload);
    entries.push({ index: ++index, term, kind, payload });
    least = term;
  }
  return entries;
}
