/**
 * Reads the page of an index query that starts at an offset.
 *
 * The skipped sessions are spread over all shards, and reading their states would be slow. So the
 * page is located by positions alone, which are the sort keys of entries. That takes up to three
 * rounds:
 * 1. For a large offset, each shard sends samples: every n-th position. They skip most of the
 *    offset.
 * 2. The hosts send the positions that follow. Merging those gives the entries of the page.
 * 3. The hosts of those entries send their sessions.
 *
 * A query with a total counts first. It then reaches a page in the second half from the other end,
 * unless a second count shows that entries were added or deleted meanwhile.
 *
 * A primary confirms with its backups that it is current only in the first round.
 */
import { indexLimits } from "../../../../core/mod.ts";
import { isBelow } from "../../shards/rows/row_order.ts";
import { restOfRange } from "./conditions.ts";
import { rangeFromTuple, rangeToTuple } from "./encoding.ts";
import {
  lastPosition,
  likelyShare,
  type MergedPage,
  mergePages,
  mergeSorted,
  queryCount,
  queryPage,
  type SortedPrefix,
  totalOf,
} from "./pages.ts";
import {
  type Confirmed,
  type HostPage,
  type IndexHosts,
  type PageInput,
  type ShardSamples,
  termsOf,
} from "./requests.ts";
import { sessionIn } from "./rows.ts";

/** For a smaller offset, sending all positions costs less than a round of samples. */
const minSampledOffset = 500;

/** The entries that a round has found: each position, with the number of its queried value. */
type FoundEntries = SortedPrefix<number>;

/** How a request assumes the wanted entries to be spread over the shards. */
type Spread = "even" | "unknown";

/** Returns the page that follows the first `offset` sessions of a query. */
export async function queryPageAt(
  hosts: IndexHosts,
  input: PageInput,
  offset: number,
): Promise<MergedPage> {
  // An empty `anyOf` finds nothing at any offset.
  if (input.terms?.length === 0) return await queryPage(hosts, input, false);
  return await new OffsetQuery(hosts, input, offset).read();
}

/** What the rounds of one query have found out. */
class OffsetQuery {
  readonly #hosts: IndexHosts;
  readonly #input: PageInput;
  readonly #shards: readonly number[];
  #leftToSkip: number;
  /** The furthest position that was skipped. The page starts after it. */
  #skippedTo: string | undefined;
  /** For each shard, its last sample that was skipped. */
  readonly #starts = new Map<number, string>();
  /** The primaries that need no further confirmation. */
  #confirmed: Confirmed = [];
  #total: number | undefined;

  constructor(hosts: IndexHosts, input: PageInput, offset: number) {
    this.#hosts = hosts;
    this.#input = input;
    this.#shards = hosts.shardsOf(input.partition);
    this.#leftToSkip = offset;
  }

  async read(): Promise<MergedPage> {
    const { counted, range } = this.#input;
    // A total locates the page from the end only if it counts the very range that is read.
    const countsFirst = this.#leftToSkip >= minSampledOffset && counted === range;
    const total = countsFirst ? await queryCount(this.#hosts, this.#input) : undefined;
    this.#total = total;
    const isNearEnd = total !== undefined && 2 * this.#leftToSkip > total;
    const fromEnd = isNearEnd ? await this.#findFromEnd(total) : undefined;
    const found = fromEnd ?? await this.#findFromStart();
    const page = await this.#fetch(found) ?? await this.#readAgain();
    return { ...page, total: this.#total };
  }

  async #findFromStart(): Promise<FoundEntries> {
    if (this.#leftToSkip >= minSampledOffset) {
      const outcome = await this.#skipSamples();
      if (outcome === "pastLastEntry") return { items: [], hasMore: false };
    }
    return await this.#findEntries();
  }

  /**
   * Scans backward from the end. Returns undefined if the total has changed, which shifts the page.
   */
  async #findFromEnd(total: number): Promise<FoundEntries | undefined> {
    const { limit, isBackward } = this.#input;
    const length = Math.min(limit, total - this.#leftToSkip);
    if (length <= 0) return { items: [], hasMore: false };
    const following = total - this.#leftToSkip - length;
    // The extra entry is the one before the page.
    const input = {
      ...this.#input,
      isBackward: !isBackward,
      limit: length + 1,
      counted: undefined,
    };
    const found = await new OffsetQuery(this.#hosts, input, following).#findFromStart();
    this.#total = await queryCount(this.#hosts, this.#input);
    if (this.#total !== total) return undefined;
    const [before, ...items] = found.items.toReversed();
    [this.#skippedTo] = before ?? [];
    return { items, hasMore: following > 0 };
  }

  /** The input of the next round. It asks for the total only while that is unknown. */
  get #nextInput(): PageInput {
    const counted = this.#total === undefined ? this.#input.counted : undefined;
    return { ...this.#input, counted, confirmed: this.#confirmed };
  }

  /** Round 1: skips most of the offset. */
  async #skipSamples(): Promise<"mayHaveEntries" | "pastLastEntry"> {
    const offset = this.#leftToSkip;
    const shardCount = this.#shards.length;
    const { stride, limit } = planSamples(offset, shardCount);
    if (limit <= 0) return "mayHaveEntries";
    const merge = (samples: readonly ShardSamples[]) =>
      mergeSorted(samples.map(prefixOf), { isBackward: this.#input.isBackward, limit });
    let samples = await this.#askSamples(stride, likelyShare(offset, 1 / shardCount));
    let skipped = merge(samples);
    if (skipped.hasMore && skipped.items.length < limit) {
      // One shard has more than its likely share of the skipped entries. It may have them all.
      samples = await this.#askSamples(stride, offset);
      skipped = merge(samples);
    }
    for (const [position, shard] of skipped.items) this.#starts.set(shard, position);
    this.#skippedTo = lastPosition(skipped.items);
    this.#leftToSkip -= skipped.items.length * stride;
    // A shard tells its count only if its samples have reached its last entry.
    const entryCount = samples.reduce((sum, { count = Infinity }) => sum + count, 0);
    return entryCount > offset ? "mayHaveEntries" : "pastLastEntry";
  }

  /** Asks each shard for enough samples to cover so many `entries`. */
  async #askSamples(stride: number, entries: number): Promise<ShardSamples[]> {
    const input = { ...this.#nextInput, stride, limit: Math.ceil(entries / stride) };
    const answers = await this.#hosts.readHosts(this.#shards, "samples", () => input);
    this.#total ??= totalOf(answers);
    this.#confirmed = answers.flatMap((it) => it.result.confirmed);
    return answers.flatMap((it) => it.result.samples);
  }

  /** Round 2: skips the rest of the offset, and returns the entries of the page. */
  async #findEntries(): Promise<FoundEntries> {
    const { limit, isBackward } = this.#input;
    // By key, since a session may move in the order between two rounds.
    const found = new Map<string, FoundEntries["items"][number]>();
    let range = rangeFromTuple(this.#input.range);
    // The first request bets on an even spread over the shards. If that falls short, any one host
    // may have all the rest.
    let spread: Spread = "even";
    while (true) {
      const wanted = this.#leftToSkip + limit - found.size;
      const { items, hasMore } = await this.#askPositions(rangeToTuple(range), wanted, spread);
      for (const item of items) {
        const [position] = item;
        if (this.#leftToSkip > 0) {
          this.#skip(position);
        } else if (this.#isBeyondSkipped(position)) {
          // Deleting first puts a session that has moved at its later position.
          found.delete(sessionIn(position));
          found.set(sessionIn(position), item);
        }
      }
      if (!hasMore || found.size === limit) return { items: [...found.values()], hasMore };
      range = restOfRange(range, lastPosition(items)!, isBackward);
      spread = "unknown";
    }
  }

  #skip(position: string): void {
    this.#leftToSkip--;
    if (this.#isBeyondSkipped(position)) this.#skippedTo = position;
  }

  /**
   * False for an entry before the furthest skipped one. The rest of the offset normally covers all
   * such entries, but more may have been added since round 1, and those must not start the page.
   */
  #isBeyondSkipped(position: string): boolean {
    if (this.#skippedTo === undefined) return true;
    if (this.#input.isBackward) return isBelow(position, this.#skippedTo);
    return isBelow(this.#skippedTo, position);
  }

  async #askPositions(
    range: PageInput["range"],
    wanted: number,
    spread: Spread,
  ): Promise<FoundEntries> {
    const round = this.#nextInput;
    const answers = await this.#hosts.readHosts(this.#shards, "positions", (own) => {
      const fraction = own.length / this.#shards.length;
      const share = spread === "even" ? likelyShare(wanted, fraction) : wanted;
      const starts = [...this.#starts].filter(([shard]) => own.includes(shard));
      return { ...round, range, starts, limit: Math.min(share, indexLimits.pageItems) };
    });
    this.#total ??= totalOf(answers);
    this.#confirmed = answers.flatMap((it) => it.result.confirmed);
    return mergeSorted(answers.map((it) => it.result), { ...this.#input, limit: wanted });
  }

  /** Round 3: returns the sessions of some entries, unless one is no longer at its position. */
  async #fetch({ items, hasMore }: FoundEntries): Promise<MergedPage | undefined> {
    if (items.length === 0) return { sessions: [], next: undefined };
    const terms = termsOf(this.#input);
    const entries = items.map(([position, term]) =>
      [this.#hosts.shardOf(sessionIn(position)), position, terms[term]] as const
    );
    const round = { ...this.#nextInput, terms: undefined };
    const answers = await this.#hosts.readHosts(
      [...new Set(entries.map(([shard]) => shard))],
      "fetchEntries",
      (own) => ({ ...round, entries: entries.filter(([shard]) => own.includes(shard)) }),
    );
    const pages = answers.map((it) => it.result);
    if (!pages.every((it): it is HostPage => it !== null)) return undefined;
    const { sessions, next } = mergePages(pages, this.#input);
    return { sessions, next: next ?? (hasMore ? lastPosition(items) : undefined) };
  }

  /** The fallback if entries have changed between rounds: reads entries and states in one round. */
  #readAgain(): Promise<MergedPage> {
    const { isBackward } = this.#input;
    const range = rangeFromTuple(this.#input.range);
    const start = this.#skippedTo;
    const rest = start === undefined ? range : restOfRange(range, start, isBackward);
    return queryPage(this.#hosts, { ...this.#nextInput, range: rangeToTuple(rest) }, false);
  }
}

/**
 * Returns the distance between a shard's samples, and the number of merged samples to skip.
 *
 * Each sample stands for `stride` entries of its shard. But before the last skipped sample, every
 * other shard may have up to `stride - 1` entries that no sample stands for. The rest of the offset
 * must cover those, or the page would start too late. For an offset of 1600 in 4 shards, the stride
 * is 20, and up to 57 entries are unsampled. So 77 samples skip 1540 entries, and 60 remain.
 */
function planSamples(offset: number, shardCount: number): { stride: number; limit: number } {
  // This stride makes the samples about as many as the positions that remain to skip.
  const evenStride = Math.sqrt(offset / shardCount);
  const stride = Math.ceil(Math.max(evenStride, offset / indexLimits.pageItems));
  const maxUnsampled = (shardCount - 1) * (stride - 1);
  return { stride, limit: Math.floor((offset - maxUnsampled) / stride) };
}

/** Returns a shard's samples as a list to merge, each with the shard's number. */
function prefixOf({ shard, positions, count }: ShardSamples): SortedPrefix<number> {
  return { items: positions.map((it) => [it, shard]), hasMore: count === undefined };
}
