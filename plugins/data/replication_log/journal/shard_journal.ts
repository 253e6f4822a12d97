/**
 * Wraps the segment files of the shared journal (a write-ahead log) with three things: the version
 * byte of its records, a limit on the bytes in flight, and the detection of a slow or stalled disk.
 */
import type { Host, Store } from "../../../../core/mod.ts";
import { Journal, type JournalOptions, maxWaitingBytes } from "../../../shared/journal/journal.ts";
import { currentRelease } from "../../../shared/node/release.ts";
import { checkFormat, formatVersions } from "../../../shared/storage/formats.ts";
import { RecordCipher } from "../../../shared/storage/record_cipher.ts";

/**
 * The previous release's version, which is written until the upgrade is finalized. All versions
 * have the same layout. A higher number only keeps out an older release, which would otherwise
 * replay the journal before it learns that the cluster no longer admits it.
 */
const previousVersion = 8;
/** A checkpoint is due once this many segments are full. */
export const checkpointSegments = 4;
/** A write that takes longer counts as a stalled disk, in ms. */
const stalledMs = 10_000;
/**
 * A write that takes this long is slow, in ms. A run of them that lasts `stalledMs` is a slow
 * spell.
 */
const slowWriteMs = 1000;
/** Time beyond this since the last tick is a pause of the process, not the disk's delay, in ms. */
const maxTickGapMs = 600;

/** Options of {@linkcode ShardJournal.open}. */
export interface ShardJournalOptions
  extends Pick<JournalOptions, "name" | "replay" | "nextSegmentBytes"> {
  summary(version: number): Uint8Array;
  /** Called whenever an append has ended. */
  written(): void;
}

/** Appends records whose first byte is their version, and measures the disk. */
export class ShardJournal implements AsyncDisposable {
  /** The files. Append only through this class. */
  readonly segments: Journal;
  /** The number of slow spells so far. See `slowWriteMs`. */
  slowSpells = 0;
  readonly #host: Host;
  readonly #onWritten: () => void;
  /** The version of new records, which never falls. The journal's summaries use it too. */
  readonly #format: { version: number };
  /** When each record in flight was appended, by `#runningMs`. */
  readonly #startedMs: number[] = [];
  /** The size of the records in flight. */
  #waitingBytes = 0;
  /** The duration of the latest run of slow writes, in ms. */
  #slowMs = 0;
  /** When the latest write ended, by `#runningMs`. */
  #finishedMs = 0;
  /** The time of the last tick, by the host's clock and by `#runningMs`. */
  #lastTickMs: number;
  #runningAtTickMs = 0;

  private constructor(
    host: Host,
    segments: Journal,
    format: { version: number },
    onWritten: () => void,
  ) {
    this.segments = segments;
    this.#host = host;
    this.#format = format;
    this.#onWritten = onWritten;
    this.#lastTickMs = host.now();
  }

  /** Opens a journal and replays it. @throws as {@linkcode Journal.open}; `format_too_new`. */
  static async open(host: Host, store: Store, options: ShardJournalOptions): Promise<ShardJournal> {
    const place = store.locate(`${options.name}-*.journal`);
    const format = { version: previousVersion };
    const segments = await Journal.open(store, host, {
      ...options,
      cipher: RecordCipher.of(host),
      checksTail: true,
      remedy: "The node copies its shards from the other hosts.",
      replay(record, segment) {
        checkFormat("shard journal", place, record[0]);
        format.version = Math.max(format.version, record[0]);
        options.replay(record, segment);
      },
      summary: () => options.summary(format.version),
    });
    return new ShardJournal(host, segments, format, options.written);
  }

  /** The first byte of new records. */
  get version(): number {
    return this.#format.version;
  }

  /** Why the disk takes no more entries for now, if it does not. */
  get problem(): string | undefined {
    if (this.segments.lacksRoom) return "its disk is full or not writable";
    const isStalled = this.#startedMs.length > 0 &&
      this.#runningMs - this.#startedMs[0] > stalledMs;
    return isStalled ? `its disk has not finished a write for ${stalledMs / 1000} s` : undefined;
  }

  /** True while a write is in flight. */
  get isBusy(): boolean {
    return this.#startedMs.length > 0;
  }

  /**
   * The bytes that may still be added while earlier writes are in flight. The last write may exceed
   * the room, which is then negative.
   */
  get room(): number {
    return maxWaitingBytes / 4 - this.#waitingBytes;
  }

  /**
   * True if `enough` segments are full, starting at segment `from`. On a full disk, one suffices.
   */
  isCheckpointDue(from: number, enough: number = checkpointSegments): boolean {
    return this.segments.segment - from >= (this.segments.lacksRoom ? 1 : enough);
  }

  /** Resolves once the record is durable. Appends complete in order. A failure is final. */
  async append(record: Uint8Array): Promise<void> {
    this.segments.append(record);
    const bytes = record.length;
    this.#waitingBytes += bytes;
    this.#startedMs.push(this.#runningMs);
    try {
      await this.segments.synced();
    } finally {
      this.#waitingBytes -= bytes;
      this.#measure(this.#startedMs.shift()!);
      this.#onWritten();
    }
  }

  /** Raises the journal's version if the cluster's format calls for it. */
  async useFormat(clusterFormat: number): Promise<void> {
    const version = clusterFormat < currentRelease
      ? previousVersion
      : formatVersions["shard journal"];
    if (version <= this.#format.version) return;
    this.#format.version = version;
    await this.append(Uint8Array.of(version));
  }

  /** Call this a few times a second. It also checks whether a full disk has room again. */
  tick(): void {
    this.#runningAtTickMs = this.#runningMs;
    this.#lastTickMs = this.#host.now();
    this.segments.retryRoom();
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.segments[Symbol.asyncDispose]();
  }

  /** Adds a finished write to the run of slow writes, or ends that run. */
  #measure(startedMs: number): void {
    const nowMs = this.#runningMs;
    const wasSlow = nowMs - startedMs >= slowWriteMs;
    // The time in which several records were in flight counts once.
    const addedMs = nowMs - Math.max(startedMs, this.#finishedMs);
    this.#slowMs = wasSlow ? this.#slowMs + addedMs : 0;
    this.#finishedMs = nowMs;
    if (this.#slowMs < stalledMs) return;
    this.#slowMs = 0;
    this.slowSpells++;
  }

  /** A clock that stops while this process is paused. */
  get #runningMs(): number {
    return this.#runningAtTickMs + Math.min(maxTickGapMs, this.#host.now() - this.#lastTickMs);
  }
}
