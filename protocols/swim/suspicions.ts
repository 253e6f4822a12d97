/**
 * Suspicion timers (SWIM section 4.2, Lifeguard section 4.2).
 *
 * A suspicion lasts its maximum time unless other members confirm it. Only known members count,
 * each once, and never the original accuser. So a member that suspects others because it is itself
 * slow gets no confirmations and waits long. A pause of this process is added to every suspicion,
 * because the refutation may be waiting unread.
 *
 * Suspicions are stored densely in two typed arrays, because a hundred in each of ten thousand
 * views make a million.
 */
import { RowIndex } from "./row_index.ts";
import { suspicionMs } from "./config.ts";

/**
 * The columns of `#times`: the start (shifted by pauses), the deadline, and the minimum and maximum
 * duration.
 */
const [start, deadline, shortest, longest, timeColumns] = [0, 1, 2, 3, 4] as const;
/**
 * The columns of `#rows`: the suspect's id, the confirmations wanted, the number of accusers, and
 * then the accusers, including the first.
 */
const [about, wants, known, firstSource] = [0, 1, 2, 3] as const;

/** The active suspicions of one machine. */
export class Suspicions {
  readonly #index: RowIndex = new RowIndex();
  #times: Float64Array = new Float64Array();
  /** One row per suspicion, wide enough for the most accusers that any suspicion has wanted. */
  readonly #rows = { numbers: new Int32Array(), each: firstSource + 1 };
  #size = 0;
  #earliestMs = Infinity;

  /** The number of active suspicions. */
  get size(): number {
    return this.#size;
  }

  /** A lower bound on the earliest deadline; Infinity if there is no suspicion. */
  get nextMs(): number {
    return this.#earliestMs;
  }

  /** True if a member is suspected. */
  has(id: number): boolean {
    return this.#find(id) >= 0;
  }

  /** Starts a suspicion. If `wanted` is 0, it lasts the minimum time. */
  begin(
    id: number,
    source: number,
    wanted: number,
    minMs: number,
    maxMs: number,
    nowMs: number,
  ): void {
    this.end(id);
    const row = this.#size;
    this.#ensureCapacity(row + 1, firstSource + wanted + 1);
    this.#size++;
    const time = row * timeColumns;
    const deadlineMs = nowMs + suspicionMs(0, wanted, minMs, maxMs);
    this.#times[time + start] = nowMs;
    this.#times[time + deadline] = deadlineMs;
    this.#times[time + shortest] = minMs;
    this.#times[time + longest] = maxMs;
    const { numbers, each } = this.#rows;
    const number = row * each;
    numbers[number + about] = id;
    numbers[number + wants] = wanted;
    numbers[number + known] = 1;
    numbers[number + firstSource] = source;
    this.#index.add(this.#rows, row);
    this.#earliestMs = Math.min(this.#earliestMs, deadlineMs);
  }

  /**
   * True if `source` would count as a confirmation: more are wanted, and it has not confirmed yet.
   */
  wants(id: number, source: number): boolean {
    const row = this.#find(id);
    if (row < 0) return false;
    const { numbers, each } = this.#rows;
    const number = row * each;
    const count = numbers[number + known]!;
    if (count > numbers[number + wants]!) return false;
    for (let i = 0; i < count; i++) {
      if (numbers[number + firstSource + i] === source) return false;
    }
    return true;
  }

  /** Records a confirmation. Returns true if it counted, and so should be rebroadcast. */
  confirm(id: number, source: number): boolean {
    if (!this.wants(id, source)) return false;
    const row = this.#find(id);
    const { numbers, each } = this.#rows;
    const number = row * each;
    const wanted = numbers[number + wants]!;
    const count = numbers[number + known]!;
    numbers[number + firstSource + count] = source;
    numbers[number + known] = count + 1;
    const times = this.#times;
    const time = row * timeColumns;
    const lastsMs = suspicionMs(count, wanted, times[time + shortest]!, times[time + longest]!);
    const deadlineMs = times[time + start]! + lastsMs;
    times[time + deadline] = deadlineMs;
    this.#earliestMs = Math.min(this.#earliestMs, deadlineMs);
    return true;
  }

  /** True if a suspicion has all the confirmations that it wants. */
  confirmed(id: number): boolean {
    const row = this.#find(id);
    if (row < 0) return false;
    const { numbers, each } = this.#rows;
    return numbers[row * each + known]! > numbers[row * each + wants]!;
  }

  /** Removes a member's suspicion, if any. */
  end(id: number): void {
    const row = this.#find(id);
    if (row < 0) return;
    if (this.#size === 1) return this.clear();
    this.#index.remove(this.#rows, row);
    const last = --this.#size;
    if (row === last) return;
    // Move the last row into the gap.
    this.#index.move(this.#rows, last, row);
    const { numbers, each } = this.#rows;
    numbers.copyWithin(row * each, last * each, (last + 1) * each);
    this.#times.copyWithin(row * timeColumns, last * timeColumns, (last + 1) * timeColumns);
  }

  /**
   * Removes the suspicions that have timed out, and calls `expired` for each.
   * @param stretch multiplies their minimum duration, up to the maximum.
   * @param slowdown multiplies it too, also beyond the maximum. The longer result applies.
   */
  expire(nowMs: number, expired: (id: number) => void, stretch = 1, slowdown = 1): void {
    if (nowMs < this.#earliestMs) return;
    const due: number[] = [];
    this.#earliestMs = Infinity;
    for (let row = 0; row < this.#size; row++) {
      const [times, time] = [this.#times, row * timeColumns];
      if ((stretch > 1 || slowdown > 1) && times[time + deadline]! <= nowMs) {
        const stretchedMs = Math.min(stretch * times[time + shortest]!, times[time + longest]!);
        const lastsMs = Math.max(stretchedMs, slowdown * times[time + shortest]!);
        times[time + deadline] = times[time + start]! + lastsMs;
      }
      const deadlineMs = times[time + deadline]!;
      if (deadlineMs <= nowMs) due.push(this.#rows.numbers[row * this.#rows.each + about]!);
      else this.#earliestMs = Math.min(this.#earliestMs, deadlineMs);
    }
    for (const id of due) this.end(id);
    for (const id of due) expired(id);
  }

  /** Extends all suspicions by a pause of this process. */
  postpone(ms: number): void {
    for (let row = 0; row < this.#size; row++) {
      this.#times[row * timeColumns + start]! += ms;
      this.#times[row * timeColumns + deadline]! += ms;
    }
    this.#earliestMs += ms;
  }

  /**
   * Extends each suspicion by the part of it during which nothing was received, from `sinceMs` on.
   */
  discount(sinceMs: number, nowMs: number): void {
    for (let row = 0; row < this.#size; row++) {
      const time = row * timeColumns;
      const isolatedMs = nowMs - Math.max(sinceMs, this.#times[time + start]!);
      this.#times[time + start]! += isolatedMs;
      this.#times[time + deadline]! += isolatedMs;
    }
    // `expire` recomputes the earliest deadline when the old one is due.
  }

  /** Removes all suspicions and releases their memory. */
  clear(): void {
    this.#index.clear();
    this.#size = 0;
    this.#earliestMs = Infinity;
    this.#times = new Float64Array();
    this.#rows.numbers = new Int32Array();
  }

  #find(id: number): number {
    return this.#index.find(this.#rows, id);
  }

  #ensureCapacity(count: number, each: number): void {
    const rows = this.#rows;
    const capacity = this.#times.length / timeColumns;
    const wider = Math.max(each, rows.each);
    if (count <= capacity && wider === rows.each) return;
    const grown = count <= capacity ? capacity : Math.max(8, Math.ceil(count * 1.5));
    const numbers = new Int32Array(grown * wider);
    for (let row = 0; row < this.#size; row++) {
      const from = row * rows.each;
      for (let i = 0; i < rows.each; i++) numbers[row * wider + i] = rows.numbers[from + i]!;
    }
    rows.numbers = numbers;
    rows.each = wider;
    if (count <= capacity) return;
    const times = new Float64Array(grown * timeColumns);
    times.set(this.#times);
    this.#times = times;
  }
}
