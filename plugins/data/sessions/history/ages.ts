/**
 * Measures the age of changes in elapsed time, so that a wrong wall clock cannot expire them.
 *
 * The primary regularly takes a mark: the last position, with the time on its monotonic clock. A
 * change is at least as old as the first mark that covers it. Monotonic clocks differ between
 * nodes, so the marks are stored as ages, and the next primary continues counting from those.
 */
import { decode, encode } from "@mycnet/protocols/codec";
import type { RecordedChange } from "./requests.ts";
import type { ShardHistory } from "./shard_history.ts";

const marksRow = "h-";
const marksPerRetention = 64;
/**
 * The longest time between two writes of the marks, in ms. A failover loses that time from the
 * ages.
 */
const maxUnstoredMs = 10 * 60_000;
/** A new primary writes them sooner: after this fraction of its time as the primary. */
const maxUnstoredShare = 0.2;

/** The changes up to a position existed at a time of this node's monotonic clock. */
interface Mark {
  readonly position: number;
  readonly atMs: number;
}

type StoredMark = [position: number, ageMs: number];

/** The ages of a shard's changes, on its primary. Time without a primary does not count. */
export class ChangeAges {
  readonly #history: ShardHistory;
  readonly #startMs: number;
  #storedAtMs: number;
  /** The oldest first. */
  #marks: Mark[];

  constructor(history: ShardHistory) {
    this.#history = history;
    this.#startMs = history.type.host.now();
    this.#storedAtMs = this.#startMs;
    const row = history.exists ? history.term.read(marksRow) : undefined;
    const stored = row === undefined ? [] : decode(row) as StoredMark[];
    this.#marks = stored.map(([position, ageMs]) => ({ position, atMs: this.#startMs - ageMs }));
  }

  /** The least time between two marks. */
  get #gapMs(): number {
    return this.#history.settings.retentionMs / marksPerRetention;
  }

  /** Starts to count the age of new changes, unless the last mark is recent. */
  markNewChanges(): void {
    const { type, committed, settings: { expired } } = this.#history;
    const nowMs = type.host.now();
    this.#marks = this.#marks.filter((it) => it.position > expired);
    const last = this.#marks.at(-1) ?? { position: expired, atMs: -Infinity };
    if (committed > last.position && nowMs - last.atMs >= this.#gapMs) {
      this.#marks.push({ position: committed, atMs: nowMs });
    }
  }

  /**
   * True if a change was dropped, or has outlived the retention. In the last gap before its mark
   * expires, the wall clock decides, so that a mark's changes are not all deleted at once.
   */
  hasExpired({ position, time }: Pick<RecordedChange, "position" | "time">): boolean {
    const { type: { host }, settings: { retentionMs, dropped = 0 } } = this.#history;
    if (position <= dropped) return true;
    const mark = this.#marks.find((it) => it.position >= position);
    if (mark === undefined) return false;
    const leftMs = mark.atMs + retentionMs - host.now();
    return leftMs <= 0 || (leftMs <= this.#gapMs && time + retentionMs < host.wallTime());
  }

  /**
   * Stores the marks for the next primary, unless that was done recently.
   * @throws as `Term.append`.
   */
  storeIfDue(): void {
    const { type: { host }, term } = this.#history;
    const nowMs = host.now();
    const pauseMs = Math.min(maxUnstoredMs, (nowMs - this.#startMs) * maxUnstoredShare);
    if (this.#marks.length === 0 || nowMs - this.#storedAtMs < pauseMs) return;
    const stored = this.#marks.map((it): StoredMark => [it.position, Math.floor(nowMs - it.atMs)]);
    term.append({
      time: host.wallTime(),
      rows: [{ key: marksRow, value: encode(stored), due: 0 }],
    });
    this.#storedAtMs = nowMs;
  }
}
