/**
 * A static interval tree (Cormen et al., 14.3), as a sorted array with the highest end of each
 * subtree.
 */

/** An interval of strings, without its bounds. */
export interface Interval {
  readonly after: string;
  readonly before: string;
}

/** Finds the intervals around a point in logarithmic time, besides that for the results. */
export class IntervalTree<T extends Interval> {
  readonly #items: readonly T[];
  /** For the middle of each subtree: the highest `before` in it. */
  readonly #ends: string[] = [];

  constructor(items: Iterable<T>) {
    this.#items = [...items].sort(byStart);
    this.#build(0, this.#items.length);
  }

  /** Calls `visit` for each interval that contains a point. */
  forEachAround(point: string, visit: (item: T) => void): void {
    this.#search(0, this.#items.length, point, visit);
  }

  /** Computes `#ends` for a subtree, and returns its highest `before`. */
  #build(low: number, high: number): string {
    if (low >= high) return "";
    const middle = (low + high) >>> 1;
    const leftEnd = this.#build(low, middle);
    const rightEnd = this.#build(middle + 1, high);
    this.#ends[middle] = higher(higher(leftEnd, rightEnd), this.#items[middle].before);
    return this.#ends[middle];
  }

  #search(low: number, high: number, point: string, visit: (item: T) => void): void {
    const middle = (low + high) >>> 1;
    if (low >= high || this.#ends[middle] <= point) return;
    this.#search(low, middle, point, visit);
    const item = this.#items[middle];
    if (item.after >= point) return;
    if (item.before > point) visit(item);
    this.#search(middle + 1, high, point, visit);
  }
}

function byStart(a: Interval, b: Interval): number {
  return a.after < b.after ? -1 : Number(a.after > b.after);
}

function higher(a: string, b: string): string {
  return a > b ? a : b;
}
