/**
 * The Raft messages and their wire format.
 *
 * Numbers are big-endian. Every message starts with the version (1 byte), its type (1), and `from`,
 * `to` and `term` (8 each); then, by type:
 *
 * ```text
 * 1 vote_request       flags (1: 1 pre, 2 transfer), last index (8), last term (8)
 * 2 vote_response      flags (1: 1 pre, 2 granted)
 * 3 append_request     previous index (8), previous term (8), commit index (8), round (8),
 *                      then entries to the end: term (8), kind (1), length (4), payload
 * 4 append_response    flags (1: 1 matches), previous index (8), index (8), term (8), round (8)
 * 5 snapshot_request   index (8), term (8), length of the membership (4), the membership,
 *                      offset (8), flags (1: 1 last), then the chunk to the end
 * 6 snapshot_response  index (8), offset of the chunk (8), offset of the next one (8)
 * 7 timeout_now
 * 8 and 9              as 3 and 4, with `idle` set
 * ```
 *
 * Types 1 to 4 are RequestVote and AppendEntries (figure 3.1 of the dissertation), 5 is
 * InstallSnapshot (figure 5.3), and 7 is TimeoutNow (section 3.10). Raft trusts members to follow
 * the protocol, but malformed messages are still rejected.
 */
import { ByteReader, ByteWriter } from "./bytes.ts";
import { decodeMembership, encodeMembership } from "./membership.ts";
import type { LogPosition, RaftEntry, RaftEntryKind, RaftSnapshot } from "./entry.ts";

/** The fields common to all Raft messages. */
export interface RaftHeader {
  /** The sender's member id. */
  readonly from: number;
  /**
   * The recipient's member id, so that a replacement member on the same node ignores the message.
   */
  readonly to: number;
  /** The sender's term. */
  readonly term: number;
}

/** The RequestVote RPC. */
export interface VoteRequest extends RaftHeader {
  /** The message type. */
  readonly type: "vote_request";
  /** True for Pre-Vote, which asks about the next term and does not bind the voter. */
  readonly pre: boolean;
  /** True if the leader requested this election to transfer leadership. */
  readonly transfer: boolean;
  /** The position of the candidate's last log entry. */
  readonly last: LogPosition;
}

/** The response to RequestVote. */
export interface VoteResponse extends RaftHeader {
  /** The message type. */
  readonly type: "vote_response";
  /** Echoed from the request. */
  readonly pre: boolean;
  /** Whether the vote is granted. */
  readonly granted: boolean;
}

/** The AppendEntries RPC; a heartbeat if it has no entries. */
export interface AppendRequest extends RaftHeader {
  /** The message type. */
  readonly type: "append_request";
  /** The position that precedes the entries (prevLogIndex and prevLogTerm). */
  readonly previous: LogPosition;
  /** The leader's commit index. */
  readonly commitIndex: number;
  /** The number of the leader's latest round of leadership confirmation (ReadIndex). */
  readonly round: number;
  /** Consecutive entries, starting after `previous`. */
  readonly entries: readonly RaftEntry[];
  /** Set if the next heartbeat may take `idleHeartbeatMs`. */
  readonly idle?: true;
}

/** The response to AppendEntries. */
export interface AppendResponse extends RaftHeader {
  /** The message type. */
  readonly type: "append_response";
  /** Whether the follower's log contains the request's `previous` entry. */
  readonly matches: boolean;
  /** The index of the request's `previous` entry. */
  readonly previousIndex: number;
  /**
   * On a match, the last durable position that matches the leader's log. Otherwise a hint: the last
   * position that may match.
   */
  readonly position: LogPosition;
  /** Echoed from the request. */
  readonly round: number;
  /** Set in response to an idle heartbeat: this member waits longer for the next. */
  readonly idle?: true;
}

/** A snapshot chunk. */
export interface SnapshotPiece {
  /** The snapshot that it belongs to. */
  readonly snapshot: RaftSnapshot;
  /** The chunk's byte offset in the snapshot. */
  readonly offset: number;
  /** The chunk's data. */
  readonly bytes: Uint8Array;
  /** True for the last chunk. */
  readonly last: boolean;
}

/** The InstallSnapshot RPC, which carries one chunk. */
export interface SnapshotRequest extends RaftHeader {
  /** The message type. */
  readonly type: "snapshot_request";
  /** The chunk. */
  readonly piece: SnapshotPiece;
}

/** The response to InstallSnapshot. */
export interface SnapshotResponse extends RaftHeader {
  /** The message type. */
  readonly type: "snapshot_response";
  /** The index of the snapshot. */
  readonly index: number;
  /** The offset of the chunk being acknowledged. */
  readonly pieceOffset: number;
  /** The offset of the next expected chunk. */
  readonly offset: number;
}

/** Tells the target of a leadership transfer to start an election immediately. */
export interface TimeoutNow extends RaftHeader {
  /** The message type. */
  readonly type: "timeout_now";
}

/** Any Raft message. */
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
  "append_request",
  "append_response",
];
/** From this position on, `types` lists the idle variants. */
const firstIdleType = 7;
const kinds: readonly RaftEntryKind[] = ["command", "membership", "empty"];
/** The maximum size of a message without its entries or snapshot chunk. */
const maxFixedBytes = 64;
const entryHeaderBytes = 13;
const maxMembershipBytes = 1 << 16;

/** True for an idle heartbeat and its response. */
export function isIdleMessage(message: RaftMessage): boolean {
  return "idle" in message && message.idle === true;
}

/** Encodes a message. */
export function encodeRaftMessage(message: RaftMessage): Uint8Array<ArrayBuffer> {
  const writer = new ByteWriter(maxFixedBytes + bodyBytes(message))
    .byte(version).byte(types.indexOf(message.type, isIdleMessage(message) ? firstIdleType : 0) + 1)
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
 * Decodes a message. Payloads and chunks are views of `bytes`, which must not change afterwards.
 * @throws {TypeError} naming the malformed field.
 */
export function decodeRaftMessage(bytes: Uint8Array): RaftMessage {
  const reader = new ByteReader(bytes);
  const spoken = reader.byte("version");
  if (spoken !== version) throw new TypeError(`version: ${version} expected, not ${spoken}`);
  const code = reader.byte("type") - 1;
  const type = types[code];
  if (type === undefined) throw new TypeError(`type: 1 to ${types.length} expected`);
  const header = {
    from: reader.number("from", 1),
    to: reader.number("to", 1),
    term: reader.number("term"),
  };
  const message = readBody(reader, type, header);
  reader.end();
  return code < firstIdleType ? message : { ...message, idle: true } as RaftMessage;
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

/** Reads entries, checking that their terms never decrease or exceed the leader's. */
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
