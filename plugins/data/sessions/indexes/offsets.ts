/**
 * Reads the page of an index query that starts at an offset.
 *
 * The skipped sessions are spread over all shards, and reading their states would be slow. So the
 * hosts send only positions, until the last one before the page is known. The page is then read
 * from there, as from a cursor.
 */
import { indexLimits } from "../../../../core/mod.ts";
import {
  inputAfter,
  lastPosition,
  type MergedPage,
  mergeSorted,
  queryCount,
  queryPage,
} from "./pages.ts";
import type { IndexHosts, PageInput } from "./requests.ts";

/** For a smaller offset, skipping from the start costs less than counting first. */
const minCountedOffset = 500;

/** Returns the page that follows the first `offset` sessions of a query. */
export async function queryPageAt(
  hosts: IndexHosts,
  input: PageInput,
  offset: number,
): Promise<MergedPage> {
  // A total locates the page from the end only if it counts the very range that is read.
  if (offset >= minCountedOffset && input.counted === input.range) {
    const total = await queryCount(hosts, input);
    if (offset >= total) return { sessions: [], next: undefined, total };
    if (2 * offset > total) {
      const reversed = { ...input, isBackward: !input.isBackward };
      const lastSkipped = await findPosition(hosts, reversed, total - offset + 1);
      const page = await queryPage(hosts, inputAfter(input, lastSkipped), false);
      // Sessions that were added or deleted since the count may have shifted this page.
      if (page.total === total) return page;
    }
  }
  const lastSkipped = await findPosition(hosts, input, offset);
  return await queryPage(hosts, inputAfter(input, lastSkipped), false);
}

/** Returns the position of a query's `nth` entry, counted from 1, or of its last if it has fewer. */
async function findPosition(
  hosts: IndexHosts,
  input: PageInput,
  nth: number,
): Promise<string | undefined> {
  if (input.terms?.length === 0) return undefined;
  const shards = hosts.shardsOf(input.partition);
  let position: string | undefined;
  let left = nth;
  while (left > 0) {
    const limit = Math.min(left, indexLimits.pageItems);
    const request = { ...inputAfter(input, position), limit, counted: undefined };
    const answers = await hosts.readHosts(shards, "positions", () => request);
    const { items, hasMore } = mergeSorted(answers.map((it) => it.result), request);
    position = lastPosition(items) ?? position;
    left = hasMore ? left - items.length : 0;
  }
  return position;
}
