/**
 * The files of the latent spores: a snapshot, and a log of the changes since.
 *
 * Both are sequences of frames with a four-byte length prefix, because the whole may be too large
 * to decode at once. A frame of the snapshot is an entry. Version 1 has no header. Later versions
 * start with `MYS` and a digit, which is too large to be a length. With a state key, the whole
 * snapshot is one encrypted record.
 *
 * A frame of the log is one record, which holds frames again: the hash of its snapshot, and then
 * entries and the keys of removed spores. The hash voids a log whose snapshot was replaced, be it
 * just before a crash or by a release that knows no log.
 */
import { decode, encode } from "@mycnet/protocols/codec";
import { readSpore, type Spore } from "@mycnet/protocols/spore";
import type { Store } from "../../core/mod.ts";
import { checkFormat, versionInMagic } from "../shared/storage/formats.ts";
import type { RecordCipher } from "../shared/storage/record_cipher.ts";
import { hasher } from "./kinds.ts";

/** The name of the snapshot. */
export const snapshotFile = "spores";
const logFile = "spores.log";
/** A smaller snapshot is rewritten for each change. */
const minSnapshotBytes = 16 * 1024;

/** A spore, and when its origin was last heard of, in ms since 1970. */
export type Entry = readonly [spore: Spore, seenAt: number];
/** A new entry, or the key of a removed one. */
export type Change = Entry | string;

/** Reads and writes the two files, one operation at a time. */
export class SporeFiles {
  /** True if the snapshot alone may be out of date. */
  hasLog = false;
  /** True if `read` has found a snapshot. */
  hasSnapshot = false;
  readonly #store: Store;
  readonly #cipher: RecordCipher;
  #snapshotHash = "";
  /** The log may grow to the size of the snapshot, so a change costs a constant on average. */
  #logRoom = 0;

  constructor(store: Store, cipher: RecordCipher) {
    this.#store = store;
    this.#cipher = cipher;
  }

  /** Returns the entries, whose iterator throws at damaged framing, and whether to rewrite them. */
  async read(): Promise<{ entries: Iterable<Entry>; isCurrent: boolean }> {
    const stored = await this.#store.read(snapshotFile);
    const log = await this.#store.read(logFile);
    this.hasLog = log !== undefined;
    this.hasSnapshot = stored !== undefined;
    if (stored === undefined) return { entries: [], isCurrent: true };
    const path = this.#store.locate(snapshotFile);
    const snapshot = this.#cipher.decode(snapshotFile, stored, path);
    checkFormat(snapshotFile, path, versionInMagic("MYS", snapshot));
    const changes = log === undefined ? new Map() : this.#changesIn(log, hasher(snapshot));
    return {
      entries: applyChanges(snapshot, changes),
      isCurrent: !this.hasLog && this.#cipher.isCurrent(stored),
    };
  }

  /** Replaces the snapshot, and removes the log. */
  async replace(entries: readonly Entry[]): Promise<void> {
    const snapshot = joinFrames(entries.map(encodeChange));
    this.#logRoom = 0;
    await this.#store.write(snapshotFile, this.#cipher.encode(snapshotFile, snapshot));
    if (this.hasLog) await this.#store.remove(logFile);
    this.hasLog = false;
    this.#snapshotHash = hasher(snapshot);
    if (snapshot.length >= minSnapshotBytes) this.#logRoom = snapshot.length;
  }

  /** Adds changes to the log. Returns false if a new snapshot is due instead. */
  async append(changes: readonly Change[]): Promise<boolean> {
    if (this.#logRoom <= 0) return false;
    const record = joinFrames([encode(this.#snapshotHash), ...changes.map(encodeChange)]);
    const frame = joinFrames([this.#cipher.encode(logFile, record)]);
    const room = this.#logRoom - frame.length;
    if (room < 0) return false;
    this.#logRoom = 0; // A failure may leave half a frame, which nothing may follow.
    this.hasLog = true;
    await this.#store.append(logFile, frame);
    await this.#store.sync(logFile);
    this.#logRoom = room;
    return true;
  }

  #changesIn(log: Uint8Array, snapshotHash: string): Map<string, Change> {
    const changes = new Map<string, Change>();
    try {
      for (const record of splitFrames(log)) {
        const [base, ...frames] = splitFrames(this.#cipher.decode(logFile, record, logFile));
        if (decode(base) !== snapshotHash) break;
        for (const change of frames.map(decodeChange)) {
          if (change === undefined) continue;
          changes.set(typeof change === "string" ? change : change[0].key, change);
        }
      }
    } catch {
      // A crash has torn the last record.
    }
    return changes;
  }
}

function* applyChanges(snapshot: Uint8Array, changes: Map<string, Change>): Generator<Entry> {
  for (const frame of splitFrames(snapshot)) {
    const entry = decodeChange(frame);
    if (typeof entry === "object" && !changes.has(entry[0].key)) yield entry;
  }
  yield* changes.values().filter((it) => typeof it !== "string");
}

function encodeChange(change: Change): Uint8Array {
  if (typeof change === "string") return encode(change);
  const [{ signed, hash }, seenAt] = change;
  return encode([signed, hash, seenAt]);
}

/** Returns undefined for a spore whose hash does not match. */
function decodeChange(frame: Uint8Array): Change | undefined {
  const fields = decode(frame) as string | [unknown, string, number];
  if (typeof fields === "string") return fields;
  const [signed, hash, seenAt] = fields;
  const spore = readSpore(signed, hasher);
  return spore !== undefined && spore.hash === hash ? [spore, seenAt] : undefined;
}

function joinFrames(frames: readonly Uint8Array[]): Uint8Array {
  const bytes = new Uint8Array(frames.reduce((sum, it) => sum + 4 + it.length, 0));
  const view = new DataView(bytes.buffer);
  let at = 0;
  for (const frame of frames) {
    view.setUint32(at, frame.length);
    bytes.set(frame, at + 4);
    at += 4 + frame.length;
  }
  return bytes;
}

function* splitFrames(bytes: Uint8Array): Generator<Uint8Array> {
  const view = new DataView(bytes.buffer, bytes.byteOffset, bytes.length);
  for (let at = 0; at < bytes.length;) {
    const frame = bytes.subarray(at + 4, at + 4 + view.getUint32(at));
    at += 4 + frame.length;
    yield frame;
  }
}
