/**
 * Merges the index entries of many terms and shards into one order, as a k-way merge.
 *
 * A term is one queried value. Each shard has the entries of each term sorted by position. The next
 * entry of such a list is its head, and the merge repeatedly takes the first of all heads.
 *
 * An entry's `order` is its position in the form that JavaScript compares in the index's order.
 */
import { sortable } from "../../shards/rows/row_order.ts";
import { isVisible } from "./projected_entries.ts";
import { positionOfEntry } from "./rows.ts";
import { type Entry, rowsIn, type Scan } from "./scan.ts";

/** The next entry of one term of one shard. */
interface Head extends Entry {
  /** Returns the following entry of the same list. */
  next(): Head | undefined;
}

/** A head of a list that the store's key cache has in memory. */
class CachedHead implements Head {
  readonly part: Entry["part"];
  readonly term: number;
  readonly position: string;
  readonly order: string;
  readonly #scan: Scan;
  readonly #positions: readonly string[];
  readonly #at: number;

  constructor(scan: Scan, term: number, positions: readonly string[], at: number) {
    this.part = scan.part;
    this.term = term;
    this.position = positions[at];
    this.order = this.position;
    this.#scan = scan;
    this.#positions = positions;
    this.#at = at;
  }

  next(): Head | undefined {
    const at = this.#scan.isBackward ? this.#at - 1 : this.#at + 1;
    if (at < 0 || at === this.#positions.length) return undefined;
    return new CachedHead(this.#scan, this.term, this.#positions, at);
  }
}

/** A bounded priority queue of heads: an array in reverse order, whose last item comes next. */
class Heads {
  readonly #isBackward: boolean;
  readonly #limit: number;
  readonly #heads: Head[] = [];
  /** The number of different positions among them. */
  #positions = 0;

  /** @param limit the most distinct positions to keep. Later ones cannot be in the result. */
  constructor(isBackward: boolean, limit: number) {
    this.#isBackward = isBackward;
    this.#limit = limit;
  }

  /** False if a head would be beyond the limit. */
  wants(order: string): boolean {
    return this.#positions < this.#limit || !this.#follows(order, this.#heads[0].order);
  }

  add(head: Head | undefined): void {
    if (head === undefined || !this.wants(head.order)) return;
    const heads = this.#heads;
    const at = this.#placeOf(head.order);
    if (heads[at]?.order !== head.order) this.#positions++;
    // `splice` takes several times as long for the few heads of a usual query.
    for (let to = heads.length; to > at; to--) heads[to] = heads[to - 1];
    heads[at] = head;
    if (this.#positions <= this.#limit) return;
    // Drop all heads at the latest position.
    const { order } = heads[0];
    while (heads[0].order === order) heads.shift();
    this.#positions--;
  }

  take(): Head | undefined {
    const head = this.#heads.pop();
    if (this.#heads.at(-1)?.order !== head?.order) this.#positions--;
    return head;
  }

  #follows(order: string, other: string): boolean {
    return this.#isBackward ? order < other : order > other;
  }

  /** Returns the number of heads that the scan reaches later. */
  #placeOf(order: string): number {
    let low = 0;
    let high = this.#heads.length;
    while (low < high) {
      const middle = (low + high) >>> 1;
      if (this.#follows(this.#heads[middle].order, order)) low = middle + 1;
      else high = middle;
    }
    return low;
  }
}

/**
 * Merges scans of one direction, and yields each session once. Consume it without an await.
 * @param limit the most entries to yield.
 */
export function* mergeScans(scans: readonly Scan[], limit = Infinity): Generator<Entry> {
  const heads = new Heads(scans[0]?.isBackward, limit);
  for (const scan of scans) addHeads(scan, heads);
  let last: string | undefined;
  let count = 0;
  for (let head = heads.take(); head !== undefined; head = heads.take()) {
    // All entries of a session have the same position.
    if (head.position !== last) {
      yield head;
      count++;
      if (count === limit) return;
    }
    last = head.position;
    heads.add(head.next());
  }
}

function addHeads(scan: Scan, heads: Heads): void {
  const { part: { groups }, range, isBackward } = scan;
  for (let term = 0; term < groups.length; term++) {
    const positions = groups.positions(term, range, isBackward);
    if (positions === undefined) {
      heads.add(scannedHead(scan, term, visibleRows(scan, groups.at(term))));
    } else if (positions.length > 0) {
      const at = isBackward ? positions.length - 1 : 0;
      if (heads.wants(positions[at])) heads.add(new CachedHead(scan, term, positions, at));
    }
  }
}

function scannedHead(scan: Scan, term: number, rows: Iterator<{ key: string }>): Head | undefined {
  const { done, value } = rows.next();
  if (done) return undefined;
  const position = positionOfEntry(value.key);
  const next = () => scannedHead(scan, term, rows);
  return { part: scan.part, position, order: sortable(position), term, next };
}

/** Returns a term's rows. Without projections all are visible, so their values need not be read. */
function visibleRows({ part, range, isBackward }: Scan, group: string): Iterator<{ key: string }> {
  const { copy } = part;
  const rows = rowsIn(group, range);
  if (part.index.lastProjection === undefined) return copy.scanKeys(rows, isBackward);
  const decoded = isBackward ? copy.scanBackward(rows) : copy.scan(rows);
  return decoded.filter((it) => isVisible(it.value, part.within));
}
