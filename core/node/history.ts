/** A bounded, numbered history of recent items, which readers follow by cursor. */
import { FairShareQuota } from "../mod.ts";

/** The items after a cursor. */
export interface HistoryPage<T> {
  readonly items: readonly T[];
  /** The cursor of the last item. */
  readonly last: string;
  /** The number of items after the cursor that were evicted or left out. */
  readonly dropped: number;
}

/** A cursor is `<epoch>-<number>`. One of another epoch is before all items. */
export class History<T> {
  readonly #epoch: string;
  readonly #capacity: number;
  readonly #items: { item: T; number: number; source: string }[] = [];
  readonly #held = new FairShareQuota(Infinity);
  #count = 0;

  constructor(epoch: number, capacity: number) {
    this.#epoch = `${Math.floor(epoch).toString(36)}-`;
    this.#capacity = capacity;
  }

  /** Returns the cursor before the last `back` items. With -1, returns the next item's cursor. */
  place(back = 0): string {
    const first = this.#items[Math.max(0, this.#items.length - back)];
    return `${this.#epoch}${first ? first.number - 1 : this.#count - Math.min(back, 0)}`;
  }

  /** Adds an item. If the history is full, the source with the most items loses its oldest. */
  add(item: T, source = ""): void {
    this.#held.hold(source);
    if (this.#items.push({ item, number: ++this.#count, source }) <= this.#capacity) return;
    const greatest = this.#held.greatest!;
    this.#items.splice(this.#items.findIndex((it) => it.source === greatest), 1);
    this.#held.give(greatest);
  }

  /** Returns at most `most` of the latest items after a cursor. */
  after(place = "", most = Infinity): HistoryPage<T> {
    const seen = place.startsWith(this.#epoch) ? parseInt(place.slice(this.#epoch.length)) || 0 : 0;
    const due = Math.max(0, this.#count - seen);
    const from = this.#items.findLastIndex((it) => it.number <= seen) + 1;
    const items = this.#items.slice(Math.max(from, this.#items.length - most)).map((it) => it.item);
    return { items, last: this.place(), dropped: place === "" ? 0 : due - items.length };
  }
}
