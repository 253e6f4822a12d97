/**
 * The messages between the copies of a shard. A batch holds those of all shards of one log, and a
 * host batch holds the batches of several logs.
 *
 * A batch is a version byte followed by messages. Each is a kind byte and its numbers,
 * then the entries of an `append`, the chunk of a `snapshot` or the versions of a `vouched`.
 *
 * A host batch has another version byte. Each log's name and batch follow, both with their lengths.
 */
import { ByteReader, ByteWriter } from "../raft/bytes.ts";
import { decodeUtf8 } from "../utf8.ts";
import type { EntryRun } from "./entries.ts";
import { readEntries, writeEntries } from "./entry_codec.ts";

/** Entries from the primary. Without entries it only asks for a confirmation of the epoch. */
export interface ShardAppend extends EntryRun {
  /** The kind of message. */
  readonly kind: "append";
  /** The shard's number. */
  readonly shard: number;
  /** The primary's epoch. */
  readonly epoch: number;
  /** The history that the entries belong to. See {@linkcode ShardRecord.lineage}. */
  readonly lineage: number;
  /** The primary's round counter, which the reply repeats. */
  readonly round: number;
  /** The primary's last committed sequence number. */
  readonly commit: number;
}

/** A copy's acknowledgement of appends. */
export interface ShardAck {
  /** The kind of message. */
  readonly kind: "ack";
  /** The shard's number. */
  readonly shard: number;
  /** The epoch of the appends. */
  readonly epoch: number;
  /** The copy's id. */
  readonly copy: number;
  /** The highest round that it has received. */
  readonly round: number;
  /** Its log durably matches the primary's up to this sequence number. */
  readonly matched: number;
}

/** A copy's refusal of an append or a snapshot, with the position of its log. */
export interface ShardReject {
  /** The kind of message. */
  readonly kind: "reject";
  /** The shard's number. */
  readonly shard: number;
  /** The highest epoch that the copy has seen. */
  readonly epoch: number;
  /** The copy's id; 0 if the node has no copy. */
  readonly copy: number;
  /** The round of the refused append; 0 if that was of an earlier epoch. */
  readonly round: number;
  /** The history that the copy belongs to. */
  readonly lineage: number;
  /** The position that the refused append followed. */
  readonly previous: number;
  /** The copy's last committed sequence number. */
  readonly commit: number;
  /** The sequence number of its last entry. */
  readonly last: number;
  /** The epoch of its last entry. */
  readonly lastEpoch: number;
}

/** One step of a snapshot transfer. Step 0 replaces the receiver's copy. */
export interface ShardSnapshot {
  /** The kind of message. */
  readonly kind: "snapshot";
  /** The shard's number. */
  readonly shard: number;
  /** The primary's epoch. */
  readonly epoch: number;
  /** The history that the snapshot belongs to. */
  readonly lineage: number;
  /** The id of the copy that it replaces, so that a late message cannot destroy a newer copy. */
  readonly replaces: number;
  /** The id that the new copy gets. */
  readonly copy: number;
  /** The step's number, from 0. */
  readonly step: number;
  /** The sequence number of the snapshot. */
  readonly sequence: number;
  /** The epoch of the entry at `sequence`. */
  readonly sequenceEpoch: number;
  /** A chunk of the state. An empty one ends the transfer. */
  readonly chunk: Uint8Array;
}

/** Confirms that a step of a snapshot transfer is done. */
export interface ShardLoaded {
  /** The kind of message. */
  readonly kind: "loaded";
  /** The shard's number. */
  readonly shard: number;
  /** The id of the new copy. */
  readonly copy: number;
  /** The step's number. */
  readonly step: number;
}

/** Asks a host for a {@linkcode ShardReport}. */
export interface ShardInquiry {
  /** The kind of message. */
  readonly kind: "inquiry";
  /** The shard's number. */
  readonly shard: number;
}

/** Describes a host's copy of a shard. */
export interface ShardReport {
  /** The kind of message. */
  readonly kind: "report";
  /** The shard's number. */
  readonly shard: number;
  /** The id of its copy; 0 if it has none. */
  readonly copy: number;
  /** The sequence number of the copy's last entry. */
  readonly last: number;
  /** The epoch of its last entry. */
  readonly lastEpoch: number;
  /** The version of the latest record that the host knows; 0 if it never had a copy. */
  readonly version: number;
  /** The revision of the latest recovery of the coordination store that it knows. */
  readonly recovery: number;
}

/** Tells a backup that reads its copy how far the log is committed. It gets no answer. */
export interface ShardCommit {
  /** The kind of message. */
  readonly kind: "commit";
  /** The shard's number. */
  readonly shard: number;
  /** The primary's epoch. */
  readonly epoch: number;
  /** The primary's last committed sequence number. */
  readonly commit: number;
}

/** Asks a host to vouch for the records of a range of shards. See read_leases.ts. */
export interface LeaseQuestion {
  /** The kind of message. */
  readonly kind: "vouch";
  /** The number of the first shard. */
  readonly shard: number;
  /** The number of shards. */
  readonly count: number;
  /** Identifies the process that asks. */
  readonly asker: number;
  /** Its round counter. */
  readonly round: number;
  /** The length of the lease that it wants, in ms. 0 also says that it uses no earlier lease. */
  readonly leaseMs: number;
  /** 1 if it reads its backups, and so wants each {@linkcode ShardCommit} at once; otherwise 0. */
  readonly wantsCommits: number;
}

/** The answer to a {@linkcode LeaseQuestion}. */
export interface LeaseAnswer extends Pick<LeaseQuestion, "shard" | "asker" | "round"> {
  /** The kind of message. */
  readonly kind: "vouched";
  /** The length of the lease that is granted, in ms, or 0. */
  readonly leaseMs: number;
  /** For each shard: the version of the record for which the host vouches, or 0. */
  readonly versions: readonly number[];
}

/** Any message about a shard. */
export type ShardMessage =
  | ShardAppend
  | ShardAck
  | ShardReject
  | ShardSnapshot
  | ShardLoaded
  | ShardInquiry
  | ShardReport
  | ShardCommit
  | LeaseQuestion
  | LeaseAnswer;

/** The messages about the shards of one log. */
export interface LogMessages {
  /** The log's name, in ASCII. */
  readonly log: string;
  /** The messages, in order. */
  readonly messages: readonly ShardMessage[];
}

const batchVersion = 1;
const hostBatchVersion = 2;
/** The longest name of a log in a host batch. */
const maxNameLength = 127;

/** A kind's byte is its position here. Two bytes are unused. */
const kinds = [
  "append",
  "ack",
  "reject",
  "snapshot",
  "loaded",
  "inquiry",
  "report",
  undefined,
  undefined,
  "commit",
  "vouch",
  "vouched",
] as const;

type RareMessage = Exclude<ShardMessage, ShardAppend | ShardAck>;

/** The numbers of each rare kind of message, in wire order. */
const numberFields = {
  reject: ["shard", "epoch", "copy", "round", "lineage", "previous", "commit", "last", "lastEpoch"],
  snapshot: ["shard", "epoch", "lineage", "replaces", "copy", "step", "sequence", "sequenceEpoch"],
  loaded: ["shard", "copy", "step"],
  inquiry: ["shard"],
  report: ["shard", "copy", "last", "lastEpoch", "version", "recovery"],
  commit: ["shard", "epoch", "commit"],
  vouch: ["shard", "count", "asker", "round", "leaseMs", "wantsCommits"],
  vouched: ["shard", "asker", "round", "leaseMs"],
} as const;

/** Returns an upper bound of a message's encoded size, in bytes. */
export function shardMessageBytes(message: ShardMessage): number {
  let bytes = 80;
  if (message.kind === "snapshot") return bytes + message.chunk.length;
  if (message.kind === "vouched") return bytes + 8 * message.versions.length;
  if (message.kind === "append") { for (const it of message.entries) bytes += it.length + 12; }
  return bytes;
}

/** Encodes messages as one batch. */
export function encodeShardMessages(messages: readonly ShardMessage[]): Uint8Array<ArrayBuffer> {
  const writer = new ByteWriter(batchBytes(messages));
  writeBatch(writer, messages);
  return writer.finish();
}

/** Encodes the messages of several logs as one host batch. */
export function encodeHostBatch(logs: readonly LogMessages[]): Uint8Array<ArrayBuffer> {
  const capacity = logs.reduce((sum, it) => sum + 5 + it.log.length + batchBytes(it.messages), 1);
  const writer = new ByteWriter(capacity).byte(hostBatchVersion);
  const view = new DataView(writer.finish().buffer); // The writer never outgrows its capacity.
  for (const { log, messages } of logs) {
    writer.byte(log.length);
    for (let at = 0; at < log.length; at++) writer.byte(log.charCodeAt(at));
    const start = writer.length(0).size;
    writeBatch(writer, messages);
    view.setUint32(start - 4, writer.size - start);
  }
  return writer.finish();
}

/**
 * Splits a host batch into the batches of its logs, which are views of `bytes`.
 * @throws {TypeError} naming the malformed field.
 */
export function splitHostBatch(bytes: Uint8Array): [log: string, batch: Uint8Array][] {
  const reader = new ByteReader(bytes);
  if (reader.byte("version") !== hostBatchVersion) throw new TypeError("version: unknown");
  const batches: [string, Uint8Array][] = [];
  while (reader.left > 0) {
    const log = decodeUtf8(reader.bytes(reader.byte("log", maxNameLength), "log"));
    batches.push([log, reader.bytes(reader.length("batch"), "batch")]);
  }
  return batches;
}

function batchBytes(messages: readonly ShardMessage[]): number {
  return messages.reduce((sum, it) => sum + shardMessageBytes(it), 1);
}

function writeBatch(writer: ByteWriter, messages: readonly ShardMessage[]): void {
  writer.byte(batchVersion);
  for (const message of messages) {
    writer.byte(kinds.indexOf(message.kind));
    if (message.kind === "append") writeAppend(writer, message);
    else if (message.kind === "ack") writeAck(writer, message);
    else writeByFields(writer, message);
  }
}

// Each entry takes an append and an ack. Spelling out their fields is several times faster.

function writeAppend(writer: ByteWriter, append: ShardAppend): void {
  writer.number(append.shard).number(append.epoch).number(append.lineage).number(append.round)
    .number(append.commit).number(append.previous).number(append.previousEpoch);
  writeEntries(writer, append);
}

function readAppend(reader: ByteReader): ShardAppend {
  const epochs: number[] = [];
  const entries: Uint8Array[] = [];
  const append: ShardAppend = {
    kind: "append",
    shard: reader.number("shard"),
    epoch: reader.number("epoch"),
    lineage: reader.number("lineage"),
    round: reader.number("round"),
    commit: reader.number("commit"),
    previous: reader.number("previous"),
    previousEpoch: reader.number("previousEpoch"),
    epochs,
    entries,
  };
  readEntries(reader, epochs, entries);
  return append;
}

function writeAck(writer: ByteWriter, ack: ShardAck): void {
  writer.number(ack.shard).number(ack.epoch).number(ack.copy).number(ack.round).number(ack.matched);
}

function readAck(reader: ByteReader): ShardAck {
  return {
    kind: "ack",
    shard: reader.number("shard"),
    epoch: reader.number("epoch"),
    copy: reader.number("copy"),
    round: reader.number("round"),
    matched: reader.number("matched"),
  };
}

function writeByFields(writer: ByteWriter, message: RareMessage): void {
  const numbers = message as unknown as Record<string, number>;
  for (const name of numberFields[message.kind]) writer.number(numbers[name]);
  if (message.kind === "snapshot") writer.length(message.chunk.length).bytes(message.chunk);
  if (message.kind !== "vouched") return;
  writer.number(message.versions.length);
  for (const version of message.versions) writer.number(version);
}

function readByFields(reader: ByteReader, kind: RareMessage["kind"]): RareMessage {
  const message: Record<string, unknown> = { kind };
  for (const name of numberFields[kind]) message[name] = reader.number(name);
  if (kind === "snapshot") message.chunk = reader.bytes(reader.length("chunk"), "chunk");
  if (kind === "vouched") message.versions = readVersions(reader);
  // `numberFields` lists every other field of this kind.
  return message as unknown as RareMessage;
}

function readVersions(reader: ByteReader): number[] {
  const versions: number[] = [];
  for (let left = reader.number("versions"); left > 0; left--) {
    versions.push(reader.number("version"));
  }
  return versions;
}

/**
 * Decodes a batch. Entries and chunks are views of `bytes`.
 * @throws {TypeError} naming the malformed field.
 */
export function decodeShardMessages(bytes: Uint8Array): ShardMessage[] {
  const reader = new ByteReader(bytes);
  if (reader.byte("version") !== batchVersion) throw new TypeError("version: unknown");
  const messages: ShardMessage[] = [];
  while (reader.left > 0) {
    const kind = kinds[reader.byte("kind", kinds.length - 1)];
    if (kind === undefined) throw new TypeError("kind: unknown");
    if (kind === "append") messages.push(readAppend(reader));
    else if (kind === "ack") messages.push(readAck(reader));
    else messages.push(readByFields(reader, kind));
  }
  return messages;
}
