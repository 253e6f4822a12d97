/**
 * The persistent state of a Raft member: its id, term and vote, log and snapshot.
 *
 * Everything but the snapshot's data is in a journal. A record is either a log entry or the state
 * (id, ballot, snapshot metadata and commit position), of which the latest applies. An entry
 * replaces all entries with the same or a higher index. So one sync makes a ballot and entries
 * durable, and nothing is overwritten.
 *
 * A snapshot's data is a separate file, which takes effect once the state refers to it. It consists
 * of parts, each preceded by its length and its CRC-32 (4 bytes each, big-endian). A journal
 * segment is deleted once the snapshot covers all its entries.
 *
 * With a state key, records and snapshots are encrypted. Opening converts files of another form or
 * key.
 *
 * The member id is generated with the journal. A node that loses its journal becomes a new member,
 * which no earlier vote binds.
 */
import { crc32 } from "node:zlib";
import { codecLimits, decodeViews, defined, encode, encodeShared } from "@mycnet/protocols/codec";
import type {
  PieceRequest,
  RaftBallot,
  RaftCommitted,
  RaftEntry,
  RaftSnapshot,
  RaftStored,
  RaftWrite,
  SnapshotPiece,
} from "@mycnet/protocols/raft";
import { type Host, MycnetError, SerialQueue, type Store } from "../../../../core/mod.ts";
import { Journal } from "../../../shared/journal/journal.ts";
import { RecordCipher } from "../../../shared/storage/record_cipher.ts";
import { joinedMark, noQuorumRemedy as remedy } from "./repair.ts";
import { frameBytes, framePart, SnapshotFiles, type SnapshotWriter } from "./snapshot_files.ts";

const snapshotName = /^raft-(\d{8})\.snapshot$/;

interface SnapshotFile {
  /** The number in the file's name. 0 means that there is no file and the snapshot is empty. */
  readonly number: number;
  readonly bytes: number;
}

interface State {
  readonly id: number;
  readonly ballot: RaftBallot;
  readonly snapshot: RaftSnapshot;
  readonly file: SnapshotFile;
  /** The snapshot replaced the whole log at this record. */
  readonly replaces: boolean;
  /** It names the member, because a disk of release 7 may hold that of an earlier one. */
  readonly committed?: { readonly id: number; readonly position: RaftCommitted };
}

const noFile: SnapshotFile = { number: 0, bytes: 0 };

/** Persists a Raft member's identity, vote, log and snapshot. */
export class RaftDisk implements AsyncDisposable {
  readonly #store: Store;
  readonly #host: Host;
  readonly #snapshots: SnapshotFiles;
  /** Serializes the operations that involve snapshot files. */
  readonly #turns = new SerialQueue(1024, "writes are already queued for the disk");
  #journal!: Journal;
  #state: State;
  /** The entries from `index` on are in the journal segment `segment` or a later one. */
  #segmentStarts: { readonly index: number; readonly segment: number }[] = [];
  /** The highest snapshot file number in use. */
  #files = 0;
  /** The snapshot that is being received from the leader. */
  #incoming = noFile;
  #incomingWriter: SnapshotWriter | undefined;
  /** The numbers of replaced snapshot files that are yet to be deleted. */
  #replaced: number[] = [];

  private constructor(store: Store, host: Host, cipher: RecordCipher) {
    this.#snapshots = new SnapshotFiles(store, cipher);
    this.#store = store;
    this.#host = host;
    this.#state = {
      id: randomMemberId(host),
      ballot: { term: 0, vote: 0 },
      snapshot: { index: 0, term: 0, membership: { members: [] } },
      file: noFile,
      replaces: false,
    };
  }

  /**
   * Opens the member's files. If there are none, creates a member that belongs to no group.
   * @throws as {@linkcode Journal.open}.
   */
  static async open(
    store: Store,
    host: Host,
    cipher: RecordCipher = RecordCipher.of(host),
  ): Promise<{ readonly disk: RaftDisk; readonly stored: RaftStored }> {
    const disk = new RaftDisk(store, host, cipher);
    const entries: RaftEntry[] = [];
    let isEmpty = true;
    disk.#journal = await Journal.open(store, host, {
      name: "raft",
      remedy,
      cipher,
      checksTail: true,
      replay: (record, segment) => {
        isEmpty = false;
        const read = decodeViews(record) as RaftEntry | State;
        if ("payload" in read) {
          const first = entries[0]?.index ?? read.index;
          entries.splice(Math.max(0, read.index - first));
          entries.push(read);
          disk.#noteSegment(read.index, segment);
        } else {
          if (read.replaces) entries.length = disk.#segmentStarts.length = 0;
          disk.#state = read;
        }
      },
      summary: () => encode(defined({ ...disk.#state, replaces: false })),
    });
    try {
      await disk.#checkFiles(isEmpty);
      const first = entries[0]?.index ?? 0;
      if (first > disk.snapshot.index + 1) {
        const why = `${store.locate("raft-*.journal")} lacks the entries before ${first}`;
        throw new MycnetError("corrupted", why, { remedy });
      }
      await disk.#sweep();
      const { number } = disk.#state.file;
      if (number > 0) await disk.#snapshots.reencode(nameOf(number));
    } catch (error) {
      await disk[Symbol.asyncDispose]();
      throw error;
    }
    const { id, ballot, snapshot, committed } = disk.#state;
    const known = committed?.id === id ? { committed: committed.position } : {};
    return { disk, stored: { ballot, snapshot, entries, ...known } };
  }

  /** The member id. */
  get id(): number {
    return this.#state.id;
  }

  /** The latest snapshot. */
  get snapshot(): RaftSnapshot {
    return this.#state.snapshot;
  }

  /**
   * Makes a write of the Raft machine durable, with all earlier ones. Several may be in flight.
   * After a rejection, discard the machine and this object, and open the files again.
   */
  async write({ ballot, pieces, snapshot, entries }: RaftWrite): Promise<void> {
    await this.#turns.take(async () => {
      for (const piece of pieces) await this.#appendPiece(piece);
      if (snapshot !== undefined) await this.#check(this.#incoming);
      // These records are appended synchronously, so they reach the disk together.
      if (snapshot !== undefined) {
        this.#change({ ...ballot && { ballot }, snapshot, file: this.#incoming, replaces: true });
        this.#incoming = noFile;
        this.#segmentStarts = [];
      } else if (ballot !== undefined) this.#change({ ballot });
      for (const entry of entries) {
        this.#noteSegment(entry.index, this.#journal.segment);
        this.#journal.append(encodeEntry(entry));
      }
    });
    if (snapshot === undefined) await this.#journal.synced();
    else await this.#compact();
  }

  /** Records how far the entries of the earlier writes are committed. */
  async saveCommitted(position: RaftCommitted): Promise<void> {
    await this.#turns.take(() => {
      this.#change({ committed: { id: this.id, position } });
      return Promise.resolve();
    });
    await this.#journal.synced();
  }

  /** Saves a newer snapshot that this member has taken, and drops the entries that it covers. */
  async saveSnapshot(snapshot: RaftSnapshot, parts: Iterable<Uint8Array>): Promise<void> {
    const file = await this.#writeFile(parts);
    await this.#turns.take(async () => {
      // The leader may have sent a later one meanwhile.
      if (snapshot.index < this.#state.snapshot.index) {
        await this.#store.remove(nameOf(file.number));
      } else this.#change({ snapshot, file });
    });
    await this.#compact();
  }

  /**
   * Discards all state and takes a new member id. With `node`, the member is the only voter of a
   * new group whose initial state is `parts`. Without, it belongs to no group.
   * @returns the new stored state.
   */
  async begin(node?: string, parts: Iterable<Uint8Array> = []): Promise<RaftStored> {
    const file = node === undefined ? noFile : await this.#writeFile(parts);
    const id = randomMemberId(this.#host);
    const [term, members] = node === undefined ? [0, []] : [1, [{ id, node, votes: true }]];
    const [ballot, snapshot] = [{ term, vote: 0 }, { index: term, term, membership: { members } }];
    await this.#turns.take(async () => {
      this.#change({ id, ballot, snapshot, file, replaces: true });
      this.#segmentStarts = [];
      await Promise.resolve();
    });
    await this.#compact();
    return { ballot, snapshot, entries: [] };
  }

  /** Writes the parts of a snapshot, durably. */
  async #writeFile(parts: Iterable<Uint8Array>): Promise<SnapshotFile> {
    const number = ++this.#files;
    const name = nameOf(number);
    const writer = this.#snapshots.create(name);
    let bytes = 0;
    try {
      for (const part of parts) {
        const framed = framePart(part);
        await writer.append(framed);
        bytes += framed.length;
      }
      await writer.finish();
      return { number, bytes };
    } catch (error) {
      await this.#store.remove(name).catch(() => {}); // If it stays, the next start removes it.
      throw error;
    }
  }

  /** The parts of the snapshot, as they were saved. @throws `corrupted`. */
  parts(): AsyncGenerator<Uint8Array, void, undefined> {
    return this.#partsOf(this.#state.file);
  }

  /** Reads up to `maxBytes` of the snapshot, to send to another member. */
  async readPiece(wanted: PieceRequest, maxBytes: number): Promise<SnapshotPiece> {
    return await this.#turns.take(async () => {
      const { snapshot, file } = this.#state;
      const offset = wanted.index === snapshot.index ? wanted.offset : 0;
      const length = Math.min(maxBytes, file.bytes - offset);
      const bytes = await this.#read(file, offset, length);
      return { snapshot, offset, bytes, last: offset + length === file.bytes };
    });
  }

  /** Waits for pending writes and closes the journal. */
  async [Symbol.asyncDispose](): Promise<void> {
    await this.#turns.idle;
    await this.#journal[Symbol.asyncDispose]();
  }

  /** Updates the state and appends it to the journal. */
  #change(changes: Partial<State>): void {
    if (changes.file !== undefined) this.#replaced.push(this.#state.file.number);
    this.#state = { ...this.#state, replaces: false, ...changes };
    this.#journal.append(encode(defined(this.#state)));
  }

  /** Records which segment holds the entries from `index` on. */
  #noteSegment(index: number, segment: number): void {
    while ((this.#segmentStarts.at(-1)?.index ?? 0) >= index) this.#segmentStarts.pop();
    if (this.#segmentStarts.at(-1)?.segment !== segment) {
      this.#segmentStarts.push({ index, segment });
    }
  }

  /** Deletes the segments and files that the snapshot replaces, once it is durable. */
  async #compact(): Promise<void> {
    const next = this.#state.snapshot.index + 1;
    const segment = this.#segmentStarts.findLast(({ index }) => index <= next)?.segment ??
      this.#journal.segment;
    const replaced = this.#replaced.splice(0);
    await this.#journal.synced();
    await this.#journal.drop(segment);
    for (const number of replaced) await this.#store.remove(nameOf(number));
  }

  /** Refuses a journal without its snapshot and the reverse, before the sweep removes what is left. */
  async #checkFiles(isJournalEmpty: boolean): Promise<void> {
    const names = await this.#store.list();
    const { file } = this.#state;
    if (file.bytes > 0 && !names.includes(nameOf(file.number))) throw this.#missing(file);
    // Before the first join, a snapshot without a journal is a bootstrap that a crash cut off.
    if (!isJournalEmpty || !names.includes(joinedMark)) return;
    if (!names.some((it) => snapshotName.test(it))) return;
    const why = `${this.#store.locate("raft-*.journal")} is missing or empty`;
    throw new MycnetError("corrupted", why, { remedy });
  }

  /** Deletes unfinished and obsolete snapshot files. */
  async #sweep(): Promise<void> {
    for (const name of await this.#store.list()) {
      const number = Number(snapshotName.exec(name)?.[1] ?? 0);
      this.#files = Math.max(this.#files, number);
      if (number > 0 && number !== this.#state.file.number) await this.#store.remove(name);
    }
  }

  /** Appends a received piece to the incoming snapshot. */
  async #appendPiece({ offset, bytes }: SnapshotPiece): Promise<void> {
    if (offset === 0) {
      if (this.#incoming !== noFile) await this.#store.remove(nameOf(this.#incoming.number));
      this.#incoming = { number: ++this.#files, bytes: 0 };
      this.#incomingWriter = this.#snapshots.create(nameOf(this.#incoming.number));
    }
    const { number, bytes: present } = this.#incoming;
    await this.#incomingWriter!.append(bytes);
    this.#incoming = { number, bytes: present + bytes.length };
  }

  /** Syncs and verifies the incoming snapshot, before it replaces anything. */
  async #check(file: SnapshotFile): Promise<void> {
    await this.#incomingWriter?.finish();
    for await (const _ of this.#partsOf(file));
  }

  async *#partsOf(file: SnapshotFile): AsyncGenerator<Uint8Array, void, undefined> {
    for (let at = 0; at < file.bytes;) {
      const frame = await this.#read(file, at, frameBytes);
      const view = new DataView(frame.buffer, frame.byteOffset);
      const part = await this.#read(file, at + frameBytes, view.getUint32(0));
      if (crc32(part) !== view.getUint32(4)) throw this.#damaged(file, at);
      yield part;
      at += frameBytes + part.length;
    }
  }

  async #read(file: SnapshotFile, offset: number, length: number): Promise<Uint8Array> {
    if (length === 0) return new Uint8Array();
    if (offset + length > file.bytes) throw this.#damaged(file, offset);
    const bytes = await this.#snapshots.read(nameOf(file.number), { offset, length });
    if (bytes === undefined) throw this.#missing(file);
    if (bytes.length < length) throw this.#damaged(file, offset);
    return bytes;
  }

  #missing({ number }: SnapshotFile): MycnetError {
    const why = `${this.#store.locate(nameOf(number))} is missing`;
    return new MycnetError("not_found", why, { remedy });
  }

  #damaged({ number }: SnapshotFile, at: number): MycnetError {
    const why = `${this.#store.locate(nameOf(number))} is corrupted at byte ${at}`;
    return new MycnetError("corrupted", why, { remedy });
  }
}

function randomMemberId(host: Host): number {
  const drawn = new DataView(host.randomBytes(8).buffer);
  return (drawn.getUint32(0) >>> 11) * 2 ** 32 + drawn.getUint32(4) || 1;
}

function nameOf(snapshot: number): string {
  return `raft-${String(snapshot).padStart(8, "0")}.snapshot`;
}

/** Encodes an entry, and rejects one that would be too large to decode. */
function encodeEntry(entry: RaftEntry): Uint8Array {
  const bytes = encodeShared(entry, "entry");
  if (bytes.length <= codecLimits.bytes) return bytes;
  throw new MycnetError(
    "too_large",
    `log entry ${entry.index} is too large (${bytes.length} bytes)`,
  );
}
