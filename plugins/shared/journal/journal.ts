/**
 * A write-ahead journal: records are on disk, in order, once their append is confirmed.
 *
 * Records appended in one event loop turn, or while the disk is busy, are written as one group
 * (`group.ts`), which is atomic across a crash. Groups fill segments, which are preallocated files.
 * The first group of a segment ends with a *summary* record of the state so far, so that older
 * segments can be dropped. Records are not kept in memory.
 *
 * A group is written only after the previous one is on disk. A damaged last group is therefore a
 * torn write that was never confirmed, and is overwritten. A damaged group followed by another was
 * once complete, so the disk has lost confirmed data, and the journal refuses to open (Alagappan et
 * al., "Protocol-Aware Recovery for Consensus-Based Storage", FAST 2018). Later damage to only the
 * last group cannot always be told from a crash: see `tail.ts`.
 *
 * After a failed write, the operating system may treat unwritten data as written (Rebello et al.,
 * "Can Applications Recover from fsync Failures?", ATC 2020). The journal then refuses further
 * appends, and opening a journal always rewrites its tail. A full disk is not a failure: writers
 * wait for space.
 *
 * Records may be encrypted. Checksums cover the stored bytes, so a missing key is never taken for a
 * torn write. Opening converts the segments that have another form or key, each by an atomic
 * replacement.
 */
import {
  codeOf,
  type Host,
  MycnetError,
  type ReservedFile,
  type Store,
  textOf,
} from "../../../core/mod.ts";
import { GroupCommit } from "../storage/group_commit.ts";
import type { RecordCipher } from "../storage/record_cipher.ts";
import { checkGroupFormat, decodeGroup, type Group, GroupWriter, sectorBytes } from "./group.ts";
import { recordLabel, reencodeSegment } from "./reencode.ts";
import {
  appendingStores,
  decodeSegmentLength,
  encodeSegmentLength,
  isBlank,
  isTailDamaged,
} from "./tail.ts";

/** The usual length of a segment. A group that is longer gets one of its own. */
const defaultSegmentBytes = 4 * 1024 * 1024;
/** A segment of variable length is this many times as long as the latest summary, or longer. */
const summariesPerSegment = 3;
/** The maximum number of bytes queued for the disk. */
export const maxWaitingBytes: number = 64 * 1024 * 1024;
/** The retry interval while the disk is full, in ms. */
const diskFullRetryMs = 1000;

/** Options of {@linkcode Journal.open}. */
export interface JournalOptions {
  /** Names its files: `<name>-00000001.journal` and so on. */
  readonly name: string;
  /**
   * Receives each record in order, including summaries, with its segment number. It may keep the
   * bytes.
   */
  replay(record: Uint8Array, segment: number): void;
  /** Returns a record that summarizes all records appended or replayed so far. */
  summary(): Uint8Array;
  /** The remedy to report if the journal is damaged. */
  readonly remedy: string;
  /** The usual length of a segment in bytes. Default 4 MiB. */
  readonly segmentBytes?: number;
  /**
   * Returns a length for the next segment, which counts if it is above the usual one. With this option
   * segments also grow with the summary, and their first group ends with a record of their length. So
   * a journal must always have had it, or never.
   */
  nextSegmentBytes?(): number;
  /** Encrypts and decrypts records. With it, no plain record may start like an encrypted one. */
  readonly cipher?: RecordCipher;
  /**
   * Also refuses a lost or truncated segment, and a damaged last group that no torn write explains. The
   * journal must always have had the same `segmentBytes`.
   */
  readonly checksTail?: boolean;
}

/** An append-only log whose records are durable, in order, once their append is confirmed. */
export class Journal implements AsyncDisposable {
  readonly #store: Store;
  readonly #host: Host;
  readonly #options: JournalOptions;
  readonly #segmentBytes: number;
  readonly #lock: ReservedFile;
  readonly #commits: GroupCommit;
  readonly #closing = new AbortController();
  #identity = 0n;
  /** Double buffering: one writer collects records while the other's group is being written. */
  #collecting = new GroupWriter();
  #spare = new GroupWriter();
  #gatheredBytes = 0;
  #waitingBytes = 0;
  /** The oldest existing segment. */
  #first = 1;
  /** Earlier segments may be gone, even if their removal has failed. */
  #firstKept = 1;
  /** The length of the latest summary. */
  #summaryBytes = 0;
  /** The current segment and the offset of the next group. No file before the first group. */
  #file: ReservedFile | undefined;
  #segment = 0;
  #at = 0;
  /** The latest segment with a summary on disk. */
  #summarized = 0;
  /** The number of the next group. */
  #group = 1;
  /** The next segment, reserved while this one is written. */
  #nextSegment: Promise<ReservedFile | undefined> | undefined;
  /** True while the next segment cannot be reserved. */
  #lacksRoom = false;
  #beginning = false;
  /** True if the next group starts a segment, whatever room is left. */
  #isSegmentEnded = false;
  /** The error that stopped the journal from accepting records. */
  #ended: MycnetError | undefined;

  private constructor(store: Store, host: Host, options: JournalOptions, lock: ReservedFile) {
    this.#store = store;
    this.#host = host;
    this.#options = appendingStores.has(store) ? { ...options, checksTail: false } : options;
    this.#segmentBytes = options.segmentBytes ?? defaultSegmentBytes;
    this.#lock = lock;
    this.#commits = new GroupCommit(host, { begin: () => {}, commit: () => this.#commit() });
  }

  /**
   * Opens or creates a journal, and replays it.
   * @throws `corrupted` if the disk has lost a part of it, naming the file and the offset;
   * `already_exists` while it is open elsewhere; `unavailable` while the disk cannot be written;
   * `state_key_missing` if a record needs a key that is not set.
   */
  static async open(store: Store, host: Host, options: JournalOptions): Promise<Journal> {
    const lock = await store.reserve(`${options.name}.lock`, 0);
    const journal = new Journal(store, host, options, lock);
    try {
      await journal.#replay();
    } catch (error) {
      await journal[Symbol.asyncDispose]();
      throw error;
    }
    return journal;
  }

  /** The lowest segment that a record appended now can go to. */
  get segment(): number {
    return Math.max(1, this.#segment);
  }

  /** The oldest segment that has not been dropped. */
  get firstSegment(): number {
    return this.#first;
  }

  /** True while the disk has no room for the next segment. Up to half a segment may be left. */
  get lacksRoom(): boolean {
    return this.#lacksRoom;
  }

  /** The bytes that can still be appended without another segment. */
  get freeBytes(): number {
    return Math.max(0, (this.#file?.size ?? 0) - this.#at - this.#waitingBytes);
  }

  /** Tries again to reserve the next segment, if that has failed. */
  retryRoom(): void {
    if (!this.#lacksRoom || this.#beginning || this.#closing.signal.aborted) return;
    this.#nextSegment = this.#nextSegment?.then((file) => file ?? this.#reserveNext());
  }

  /** Reserves the first segment, unless there is one. @throws `unavailable` if the disk is full. */
  async checkRoom(): Promise<void> {
    if (this.#file === undefined || this.#lacksRoom) await this.#reserveAhead();
  }

  /**
   * Has the next record start a segment, so that all earlier ones can be dropped.
   * @throws `unavailable` if the disk is full.
   */
  async endSegment(): Promise<void> {
    await this.#reserveAhead();
    await this.synced();
    this.#isSegmentEnded = true;
  }

  /**
   * Replays the confirmed records again, while later ones are appended. Do not `drop` meanwhile.
   * @throws `corrupted` after the records that are still readable.
   */
  async reread(replay: JournalOptions["replay"]): Promise<void> {
    const { remedy } = this.#options;
    const end = this.#group;
    const last = this.#summarized;
    const first = Math.max(this.#first, this.#firstKept);
    const reader = new Reader(first);
    for (let segment = first; segment <= last; segment++) {
      const bytes = await this.#store.read(this.#nameOf(segment)) ?? new Uint8Array();
      const place = this.#store.locate(this.#nameOf(segment));
      const problem = reader.read(bytes, segment, (records, at) => {
        for (const it of this.#decode(records, at, place).records) replay(it, segment);
      });
      // A group that is being written may look damaged.
      if ((reader.next ?? 0) >= end) return;
      if (problem === undefined && segment < last) continue;
      throw new MycnetError("corrupted", `${place} has lost records`, { remedy });
    }
  }

  /**
   * Appends a copy of a record. No later record becomes durable without it.
   * @throws `overloaded` while too many bytes are queued, or the error that stopped the journal.
   */
  append(record: Uint8Array): void {
    if (this.#ended !== undefined || this.#closing.signal.aborted) {
      throw this.#ended ?? this.#closed;
    }
    if (this.#waitingBytes + record.length > maxWaitingBytes) {
      throw new MycnetError(
        "overloaded",
        `${this.#waitingBytes} bytes are already queued for the disk`,
      );
    }
    this.#commits.begin();
    this.#collecting.add(this.#encode(record));
    this.#gatheredBytes += record.length;
    this.#waitingBytes += record.length;
  }

  /**
   * Resolves when all appended records are on disk. Rejects once the journal has stopped. Queued
   * records may then be durable or not, which reopening shows.
   */
  synced(): Promise<void> {
    return this.#commits.written();
  }

  /**
   * Removes the segments before `before`, which later summaries make redundant. Segments whose
   * summary is not on disk yet are kept until the next call.
   */
  async drop(before: number): Promise<void> {
    const end = Math.min(before, this.#summarized);
    this.#firstKept = Math.max(this.#firstKept, end);
    // Oldest first: a gap would look like damage.
    for (let segment = this.#first; segment < end; segment++) {
      await this.#store.remove(this.#nameOf(segment));
      this.#first = Math.max(this.#first, segment + 1);
    }
  }

  /**
   * Waits for pending writes, unless they are waiting for disk space, and stops accepting records.
   */
  async [Symbol.asyncDispose](): Promise<void> {
    this.#closing.abort();
    await this.synced().catch(() => {}); // The writers get the error.
    this.#ended ??= this.#closed;
    for (const file of [this.#file, await this.#nextSegment, this.#lock]) {
      await file?.[Symbol.asyncDispose]();
    }
  }

  get #closed(): MycnetError {
    return new MycnetError("closed", `the journal ${this.#options.name} was closed`);
  }

  #nameOf(segment: number): string {
    return `${this.#options.name}-${String(segment).padStart(8, "0")}.journal`;
  }

  get #hasVariableSegments(): boolean {
    return this.#options.nextSegmentBytes !== undefined;
  }

  get #nextSegmentBytes(): number {
    const wanted = this.#options.nextSegmentBytes?.();
    if (wanted === undefined) return this.#segmentBytes;
    return Math.max(this.#segmentBytes, wanted, summariesPerSegment * this.#summaryBytes);
  }

  /** Decrypts the records of the group at an offset, and takes out the segment's length. */
  #decode(stored: readonly Uint8Array[], at: number, place: string): DecodedGroup {
    const { cipher } = this.#options;
    const records = stored.map((it) => cipher?.decode(recordLabel, it, place) ?? it);
    if (at > 0 || !this.#hasVariableSegments) return { records };
    const segmentBytes = decodeSegmentLength(records.pop()!);
    return { records, segmentBytes };
  }

  #encode(record: Uint8Array): Uint8Array {
    return this.#options.cipher?.encode(recordLabel, record) ?? record;
  }

  /** Writes the collected records as one group. */
  #commit(): Promise<void> | void {
    if (this.#ended !== undefined) throw this.#ended;
    const [writer, bytes] = [this.#collecting, this.#gatheredBytes];
    if (writer.recordBytes === 0) return;
    [this.#collecting, this.#spare, this.#gatheredBytes] = [this.#spare, writer, 0];
    return this.#write(writer).finally(() => this.#waitingBytes -= bytes);
  }

  async #write(writer: GroupWriter): Promise<void> {
    try {
      const begins = this.#isSegmentEnded || this.#at + writer.length > (this.#file?.size ?? 0);
      this.#isSegmentEnded = false;
      if (begins) await this.#beginWithSummary(writer);
      const group = writer.finish(this.#identity, this.#group);
      await this.#file!.write(this.#at, group);
      this.#at += group.length;
      this.#group++;
      this.#summarized = this.#segment;
      if (begins && this.#segment > 1 && this.#options.checksTail) this.#markLastSegment();
      if (this.#at > this.#file!.size / 2) this.#nextSegment ??= this.#reserveNext();
    } catch (error) {
      throw this.#ended = error as MycnetError;
    }
  }

  /** Makes the collected records the first group of the next segment. */
  async #beginWithSummary(writer: GroupWriter): Promise<void> {
    const summary = this.#options.summary(); // Now, while it covers these records.
    this.#summaryBytes = summary.length;
    writer.add(this.#encode(summary));
    if (!this.#hasVariableSegments) return await this.#begin(writer.length);
    await this.#begin(writer.length + sectorBytes);
    writer.add(this.#encode(encodeSegmentLength(this.#file!.size)));
  }

  /** Switches to the next segment, with space for a group of `bytes`. */
  async #begin(bytes: number): Promise<void> {
    this.#beginning = true;
    let file = await this.#nextSegment;
    this.#nextSegment = undefined;
    if (file === undefined || file.size < bytes) {
      await file?.[Symbol.asyncDispose]();
      file = await this.#reserveWhenPossible(bytes);
    }
    await this.#file?.[Symbol.asyncDispose]();
    this.#file = file;
    this.#segment++;
    this.#at = 0;
    this.#beginning = this.#lacksRoom = false;
  }

  /** Reserves the next segment for at least `bytes`. On a short disk it gets no extra length. */
  async #reserve(bytes: number): Promise<ReservedFile> {
    const name = this.#nameOf(this.#segment + 1);
    const needed = Math.max(bytes, this.#segmentBytes);
    const wanted = Math.max(needed, this.#nextSegmentBytes);
    try {
      return await this.#store.reserve(name, wanted);
    } catch (error) {
      if (wanted === needed || codeOf(error) !== "unavailable") throw error;
      return await this.#store.reserve(name, needed);
    }
  }

  /** Reserves the next segment as soon as there is room for it. */
  async #reserveWhenPossible(bytes: number): Promise<ReservedFile> {
    for (let told = false;; told = true) {
      try {
        return await this.#reserve(bytes);
      } catch (error) {
        if (codeOf(error) !== "unavailable") throw error;
        this.#lacksRoom = true;
        const fields = { journal: this.#options.name, error: textOf(error) };
        if (!told) this.#host.log.error("Journal is waiting for free disk space.", fields);
      }
      const { signal } = this.#closing;
      await this.#host.sleep(diskFullRetryMs, signal).catch(() => {
        throw this.#closed;
      });
    }
  }

  /**
   * Preallocates the next segment so that no writer waits for it. A failure is retried when the
   * segment is needed.
   */
  async #reserveNext(): Promise<ReservedFile | undefined> {
    const file = await this.#reserve(0).catch(() => undefined);
    this.#lacksRoom = file === undefined;
    return file;
  }

  async #reserveAhead(): Promise<void> {
    if (this.#closing.signal.aborted) throw this.#closed;
    if (!this.#beginning) {
      this.retryRoom();
      this.#nextSegment ??= this.#reserveNext();
      await this.#nextSegment;
    }
    if (!this.#lacksRoom) return;
    const place = this.#store.locate(this.#nameOf(this.#segment + 1));
    throw new MycnetError("unavailable", `${place} cannot be created`, {
      remedy: "Check whether the disk is full or read-only.",
    });
  }

  /** Replays the existing segments, and positions the journal after the last complete group. */
  async #replay(): Promise<void> {
    const pattern = new RegExp(`^${this.#options.name}-(\\d{8})\\.journal$`);
    const segments = (await this.#store.list()).flatMap((name) => pattern.exec(name)?.[1] ?? [])
      .map(Number);
    const reader = new Reader(segments[0]);
    const { cipher, checksTail } = this.#options;
    /** The offsets of the groups in each segment that has to be converted. */
    const outdated = new Map<number, readonly number[]>();
    /** Segments without a whole group, which may hold the plaintext of a torn write. */
    const torn: number[] = [];
    let last: Uint8Array | undefined;
    for (const segment of segments) {
      const bytes = await this.#store.read(this.#nameOf(segment)) ?? new Uint8Array();
      const place = this.#store.locate(this.#nameOf(segment));
      checkGroupFormat(place, bytes);
      const offsets: number[] = [];
      let reservedBytes = this.#segmentBytes;
      const problem = reader.read(bytes, segment, (stored, at) => {
        offsets.push(at);
        if (stored.some((it) => cipher?.isCurrent(it) === false)) outdated.set(segment, offsets);
        const { records, segmentBytes } = this.#decode(stored, at, place);
        reservedBytes = segmentBytes ?? reservedBytes;
        for (const record of records) this.#options.replay(record, segment);
      });
      if (reader.segment === segment && reader.continuesIn(bytes)) {
        checkGroupFormat(place, bytes.subarray(reader.at));
      }
      if (problem !== undefined) {
        const path = this.#store.locate(this.#nameOf(problem.segment));
        const why = `${path} is corrupted at byte ${problem.at}, although later records are intact`;
        throw new MycnetError("corrupted", why, { remedy: this.#options.remedy });
      }
      if (checksTail) this.#checkTail(reader, segment, bytes, reservedBytes);
      if (reader.segment === segment) last = bytes;
      else if ((checksTail || cipher?.encrypts) && !isBlank(bytes)) torn.push(segment);
    }
    if (checksTail) await this.#checkLastSegment(reader);
    this.#identity = reader.identity ??
      new DataView(this.#host.randomBytes(8).buffer).getBigUint64(0);
    this.#group = reader.next ?? 1;
    for (const segment of torn) {
      if (segment > reader.segment) await this.#store.remove(this.#nameOf(segment));
    }
    if (last === undefined) return;
    this.#first = segments[0]!;
    this.#segment = this.#summarized = reader.segment;
    this.#at = reader.at;
    for (const [segment, offsets] of outdated) {
      const name = this.#nameOf(segment);
      const stored = (await this.#store.read(name))!;
      const { bytes, end } = reencodeSegment(stored, offsets, cipher!, this.#store.locate(name));
      await this.#store.write(name, bytes);
      if (segment === this.#segment) [last, this.#at] = [bytes, end];
    }
    this.#file = await this.#store.reserve(this.#nameOf(this.#segment), 0);
    // The next torn write is recognized by the zeros that it has not replaced.
    await this.#file.write(0, checksTail ? last.fill(0, this.#at) : last);
  }

  /** Notes the segment in a file of its own, as an empty group. Its loss would leave no other trace. */
  #markLastSegment(): void {
    const mark = new GroupWriter().finish(this.#identity, this.#segment);
    this.#store.write(`${this.#options.name}.last`, mark).catch(() => {}); // An older mark is true too.
  }

  /** @throws `corrupted` if the journal has had a later segment than the last one that was read. */
  async #checkLastSegment({ identity, segment }: Reader): Promise<void> {
    const bytes = await this.#store.read(`${this.#options.name}.last`);
    const mark = bytes && decodeGroup(bytes, new DataView(bytes.buffer, bytes.byteOffset), 0);
    if (mark === undefined || mark.identity !== identity || mark.number <= segment) return;
    const why = `${this.#store.locate(this.#nameOf(mark.number))} is missing or empty`;
    throw new MycnetError("corrupted", why, { remedy: this.#options.remedy });
  }

  /** Checks what follows the groups of a segment that `reader` has just read. @throws `corrupted`. */
  #checkTail(reader: Reader, segment: number, bytes: Uint8Array, reservedBytes: number): void {
    const at = reader.segment === segment ? reader.at : 0;
    const isShort = bytes.length < Math.max(reservedBytes, at) && !isBlank(bytes);
    if (!isShort && !isTailDamaged(bytes, { at, identity: reader.identity, next: reader.next })) {
      return;
    }
    const what = isShort ? `truncated at byte ${bytes.length}` : `corrupted at byte ${at}`;
    const why = `${this.#store.locate(this.#nameOf(segment))} is ${what}`;
    throw new MycnetError("corrupted", why, { remedy: this.#options.remedy });
  }
}

/** The plain records of a group. */
interface DecodedGroup {
  readonly records: readonly Uint8Array[];
  /** The length with which the segment was reserved, if this group has it. */
  readonly segmentBytes?: number;
}

/** A position in a journal. */
interface JournalPosition {
  readonly segment: number;
  readonly at: number;
}

/** Reads segments one after the other. */
class Reader {
  /** Where the last whole group ends; segment 0 before there is one. */
  segment = 0;
  at = 0;
  /** The number that the group there must have. */
  next: number | undefined;
  identity: bigint | undefined;
  readonly #first: number | undefined;
  /** The position where a group was expected but missing. */
  #gap: JournalPosition | undefined;

  constructor(first: number | undefined) {
    this.#first = first;
  }

  /** Passes a segment's groups to `take`. Returns the position of the damage, if there is any. */
  read(
    bytes: Uint8Array,
    segment: number,
    take: (records: readonly Uint8Array[], at: number) => void,
  ): JournalPosition | undefined {
    const view = new DataView(bytes.buffer, bytes.byteOffset, bytes.length);
    for (let at = 0; at < bytes.length;) {
      const group = decodeGroup(bytes, view, at);
      if (group === undefined || this.#isStale(group)) {
        this.#gap ??= { segment, at };
        at += sectorBytes;
        continue;
      }
      const follows = this.next === undefined
        ? segment === this.#first && at === 0
        : group.number === this.next;
      if (!follows) return this.#gap ?? { segment, at };
      if (group.records === undefined) {
        this.#gap = { segment, at };
        at += sectorBytes;
        continue;
      }
      this.#gap = undefined;
      this.identity = group.identity;
      take(group.records, at);
      this.next = group.number + 1;
      this.segment = segment;
      this.at = at = group.end;
    }
    return undefined;
  }

  /** Whether a header with this journal's identity follows the last whole group in its segment. */
  continuesIn(bytes: Uint8Array): boolean {
    if (this.at + sectorBytes > bytes.length) return false;
    return new DataView(bytes.buffer, bytes.byteOffset).getBigUint64(this.at + 8) === this.identity;
  }

  /** True for the unconfirmed remains of a torn write, which later groups have superseded. */
  #isStale({ identity, number }: Group): boolean {
    return this.next !== undefined && (identity !== this.identity || number < this.next);
  }
}
