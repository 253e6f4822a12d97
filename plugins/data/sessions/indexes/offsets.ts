/**
 * Reads a page that starts at an offset, without the states of the sessions before it.
 *
 * 1. For a large offset, each shard sends every n-th position. That skips all but a few entries.
 * 2. The hosts send the positions that follow, which tells the entries of the page.
 * 3. The hosts of those entries send their sessions.
 *
 * A query with a total counts first. It then reaches a page in the second half from the other end,
 * unless a second count shows that entries were added or deleted meanwhile.
 *
 * On primaries, only the first round is confirmed, unless a shard moves.
 */
import { indexLimits } from "../../../../core/mod.ts";
import { isBelow } from "../../shards/rows/row_order.ts";
import { restOfRange } from "./conditions.ts";
import {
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

/** For a smaller offset, all positions cost less than another round. */
const minSampledOffset = 500;

/** Returns the page that follows the first `offset` sessions of a query. */
export async function queryPageAt(
  hosts: IndexHosts,
  input: PageInput,
  offset: number,
): Promise<MergedPage> {
  if (input.terms?.length === 0) return await queryPage(hosts, input, false);
  return await new OffsetQuery(hosts, input, offset).read();
}

/** What the rounds of one query have found out. */
class OffsetQuery {
  readonly #hosts: IndexHosts;
  readonly #input: PageInput;
  readonly #shards: readonly number[];
  /** The number of entries that are still to be skipped. */
  #offset: number;
  /** The furthest position that was skipped. The page starts after it. */
  #skippedTo: string | undefined;
  /** For each shard, its last sample that was skipped. */
  readonly #starts = new Map<number, string>();
  #confirmed: Confirmed = [];
  #total: number | undefined;

  constructor(hosts: IndexHosts, input: PageInput, offset: number) {
    this.#hosts = hosts;
    this.#input = input;
    this.#shards = hosts.shardsOf(input.partition);
    this.#offset = offset;
  }

  async read(): Promise<MergedPage> {
    const { counted, range } = this.#input;
    const countsFirst = this.#offset >= minSampledOffset && counted === range;
    const total = countsFirst ? await queryCount(this.#hosts, this.#input) : undefined;
    this.#total = total;
    const isNearEnd = total !== undefined && 2 * this.#offset > total;
    const fromEnd = isNearEnd ? await this.#findFromEnd(total) : undefined;
    const found = fromEnd ?? await this.#findFromStart();
    const page = await this.#fetch(found) ?? await this.#readAgain();
    return { ...page, total: this.#total };
  }

  async #findFromStart(): Promise<SortedPrefix<number>> {
    const mayHaveItems = this.#offset < minSampledOffset || await this.#skipSamples();
    return mayHaveItems ? await this.#findEntries() : { items: [], hasMore: false };
  }

  /** Returns undefined if the total has changed, since entries after the page would shift it. */
  async #findFromEnd(total: number): Promise<SortedPrefix<number> | undefined> {
    const { limit, isBackward } = this.#input;
    const length = Math.min(limit, total - this.#offset);
    if (length <= 0) return { items: [], hasMore: false };
    const following = total - this.#offset - length;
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
    this.#skippedTo = before?.[0];
    return { items, hasMore: following > 0 };
  }

  /** The input of the next round. Only the first one counts. */
  get #round(): PageInput {
    const counted = this.#total === undefined ? this.#input.counted : undefined;
    return { ...this.#input, counted, confirmed: this.#confirmed };
  }

  /** Skips most of the offset. Returns false if it is beyond the last entry. */
  async #skipSamples(): Promise<boolean> {
    const offset = this.#offset;
    const { length } = this.#shards;
    // This makes the samples about as many as the positions that remain to be skipped.
    const stride = Math.ceil(Math.max(Math.sqrt(offset / length), offset / indexLimits.pageItems));
    // Each other shard may have `stride - 1` entries before a sample that no sample stands for.
    const limit = Math.floor((offset - (length - 1) * (stride - 1)) / stride);
    if (limit <= 0) return true;
    const merge = (samples: readonly ShardSamples[]) =>
      mergeSorted(samples.map(prefixOf), { isBackward: this.#input.isBackward, limit });
    let samples = await this.#askSamples(stride, likelyShare(offset, 1 / length));
    let skipped = merge(samples);
    if (skipped.hasMore && skipped.items.length < limit) {
      samples = await this.#askSamples(stride, offset);
      skipped = merge(samples);
    }
    for (const [position, shard] of skipped.items) this.#starts.set(shard, position);
    this.#skippedTo = skipped.items.at(-1)?.[0];
    this.#offset -= skipped.items.length * stride;
    return samples.reduce((sum, { count = Infinity }) => sum + count, 0) > offset;
  }

  async #askSamples(stride: number, entries: number): Promise<ShardSamples[]> {
    const input = { ...this.#round, stride, limit: Math.ceil(entries / stride) };
    const answers = await this.#hosts.readHosts(this.#shards, "samples", () => input);
    this.#total ??= totalOf(answers);
    this.#confirmed = answers.flatMap((it) => it.result.confirmed);
    return answers.flatMap((it) => it.result.samples);
  }

  /** Skips the rest of the offset, and returns the entries of the page. */
  async #findEntries(): Promise<SortedPrefix<number>> {
    const { limit, isBackward } = this.#input;
    // By key, since a session may move in the order between two rounds.
    const found = new Map<string, SortedPrefix<number>["items"][number]>();
    let { range } = this.#input;
    for (let isFirst = true;; isFirst = false) {
      const wanted = this.#offset + limit - found.size;
      const { items, hasMore } = await this.#askPositions(range, wanted, isFirst);
      for (const item of items) {
        const [position] = item;
        const isNew = this.#isBeyondSkipped(position);
        if (this.#offset > 0) {
          this.#offset--;
          if (isNew) this.#skippedTo = position;
        } else if (isNew) {
          found.delete(sessionIn(position));
          found.set(sessionIn(position), item);
        }
      }
      if (!hasMore || found.size === limit) return { items: [...found.values()], hasMore };
      range = restOfRange(range, items.at(-1)![0], isBackward);
    }
  }

  /** False for an entry before a skipped sample. New ones there must not start the page early. */
  #isBeyondSkipped(position: string): boolean {
    if (this.#skippedTo === undefined) return true;
    if (this.#input.isBackward) return isBelow(position, this.#skippedTo);
    return isBelow(this.#skippedTo, position);
  }

  /** @param isEven true to assume that the entries are spread evenly over the shards. */
  async #askPositions(
    range: PageInput["range"],
    wanted: number,
    isEven: boolean,
  ): Promise<SortedPrefix<number>> {
    const round = this.#round;
    const answers = await this.#hosts.readHosts(this.#shards, "positions", (own) => {
      const share = isEven ? likelyShare(wanted, own.length / this.#shards.length) : wanted;
      const starts = [...this.#starts].filter(([shard]) => own.includes(shard));
      return { ...round, range, starts, limit: Math.min(share, indexLimits.pageItems) };
    });
    this.#total ??= totalOf(answers);
    this.#confirmed = answers.flatMap((it) => it.result.confirmed);
    return mergeSorted(answers.map((it) => it.result), { ...this.#input, limit: wanted });
  }

  /** Returns the sessions of some entries, unless one of them no longer matches at its position. */
  async #fetch({ items, hasMore }: SortedPrefix<number>): Promise<MergedPage | undefined> {
    if (items.length === 0) return { sessions: [], next: undefined };
    const terms = termsOf(this.#input);
    const entries = items.map(([position, term]) =>
      [this.#hosts.shardOf(sessionIn(position)), position, terms[term]] as const
    );
    const round = { ...this.#round, terms: undefined };
    const answers = await this.#hosts.readHosts(
      [...new Set(entries.map(([shard]) => shard))],
      "fetchEntries",
      (own) => ({ ...round, entries: entries.filter(([shard]) => own.includes(shard)) }),
    );
    const pages = answers.map((it) => it.result);
    if (!pages.every((it): it is HostPage => it !== null)) return undefined;
    const { sessions, next } = mergePages(pages, this.#input);
    return { sessions, next: next ?? (hasMore ? items.at(-1)![0] : undefined) };
  }

  /** Reads entries and states in one round, which no change can come between. */
  #readAgain(): Promise<MergedPage> {
    const { range, isBackward } = this.#input;
    const start = this.#skippedTo;
    const rest = start === undefined ? range : restOfRange(range, start, isBackward);
    return queryPage(this.#hosts, { ...this.#round, range: rest }, false);
  }
}

function prefixOf({ shard, positions, count }: ShardSamples): SortedPrefix<number> {
  return { items: positions.map((it) => [it, shard]), hasMore: count === undefined };
}
