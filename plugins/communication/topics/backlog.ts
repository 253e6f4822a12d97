/** The values and gaps that wait for a subscription's handler. */
import type { TopicValue } from "./batch.ts";
import type { MemoryBudget } from "./memory_budget.ts";

/** The memory of a value beyond its bytes, and that of a place in a backlog, in bytes. */
const valueOverheadBytes = 256;
const entryBytes = 48;

/** A value that has arrived. All backlogs of a node share one copy of its bytes. */
export class ArrivedValue implements TopicValue {
  readonly subject: TopicValue["subject"];
  readonly trace: TopicValue["trace"];
  /** The id of the node that has published it. */
  readonly from: string;
  /** Borrowed, until a backlog keeps the value. */
  bytes: Uint8Array;
  /** The number of backlogs that have it. */
  #holders = 0;

  constructor({ subject, bytes, trace }: TopicValue, from: string) {
    this.subject = subject;
    this.bytes = bytes;
    this.trace = trace;
    this.from = from;
  }

  hold(budget: MemoryBudget): void {
    budget.usedBytes += entryBytes;
    this.#holders++;
    if (this.#holders > 1) return;
    this.bytes = new Uint8Array(this.bytes);
    budget.usedBytes += this.bytes.length + valueOverheadBytes;
  }

  release(budget: MemoryBudget): void {
    budget.usedBytes -= entryBytes;
    this.#holders--;
    if (this.#holders === 0) budget.usedBytes -= this.bytes.length + valueOverheadBytes;
  }
}

/** What the handler is given next. */
export interface BacklogItem {
  /** The number of values that the backlog has dropped before it. */
  readonly dropped: number;
  /** The publishers whose values may be missing before it. */
  readonly gaps: ReadonlySet<string> | undefined;
  /** Undefined if the gaps come after all values. */
  readonly value: ArrivedValue | undefined;
}

/** A place in the linked list. */
class Entry {
  readonly value: ArrivedValue;
  gaps: Set<string> | undefined;
  next: Entry | undefined;

  constructor(value: ArrivedValue, gaps: Set<string> | undefined) {
    this.value = value;
    this.gaps = gaps;
  }
}

/** A queue that remembers what it drops. */
export class Backlog {
  length = 0;
  /** The size of its values, whether or not other backlogs share them. */
  bytes = 0;
  readonly #budget: MemoryBudget;
  #first: Entry | undefined;
  #last: Entry | undefined;
  #dropped = 0;
  /** The publishers whose gaps come after all values. */
  #trailingGaps: Set<string> | undefined;

  constructor(budget: MemoryBudget) {
    this.#budget = budget;
  }

  /** True if there is neither a value nor a gap. */
  get isEmpty(): boolean {
    return this.length === 0 && this.#dropped === 0 && this.#trailingGaps === undefined;
  }

  /** The memory that it would use if it shared no value, in bytes. */
  get weight(): number {
    return this.bytes + this.length * (valueOverheadBytes + entryBytes);
  }

  push(value: ArrivedValue): void {
    const entry = new Entry(value, this.#trailingGaps);
    this.#trailingGaps = undefined;
    if (this.#last === undefined) this.#first = entry;
    else this.#last.next = entry;
    this.#last = entry;
    this.length++;
    this.bytes += value.bytes.length;
    value.hold(this.#budget);
  }

  /** Notes that values of a publisher may be missing, after those that have arrived. */
  pushGap(from: string): void {
    this.#trailingGaps ??= new Set();
    this.#trailingGaps.add(from);
  }

  /** Returns undefined if there is neither a value nor a gap. */
  shift(): BacklogItem | undefined {
    const entry = this.#removeFirst();
    const dropped = this.#dropped;
    this.#dropped = 0;
    if (entry !== undefined) return { dropped, gaps: entry.gaps, value: entry.value };
    const gaps = this.#trailingGaps;
    this.#trailingGaps = undefined;
    return dropped > 0 || gaps !== undefined ? { dropped, gaps, value: undefined } : undefined;
  }

  /** Drops the oldest value, of which there must be one. Its gaps go to the next. */
  dropOldest(): void {
    const { gaps } = this.#removeFirst()!;
    this.#dropped++;
    if (gaps === undefined) return;
    const next = this.#first;
    if (next === undefined) this.#trailingGaps = this.#trailingGaps?.union(gaps) ?? gaps;
    else next.gaps = next.gaps?.union(gaps) ?? gaps;
  }

  clear(): void {
    while (this.length > 0) this.#removeFirst();
  }

  #removeFirst(): Entry | undefined {
    const first = this.#first;
    if (first === undefined) return undefined;
    this.#first = first.next;
    if (first.next === undefined) this.#last = undefined;
    first.next = undefined;
    this.length--;
    this.bytes -= first.value.bytes.length;
    first.value.release(this.#budget);
    return first;
  }
}
