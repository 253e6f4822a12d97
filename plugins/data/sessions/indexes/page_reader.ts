/**
 * Chooses how to read a page of an index query.
 *
 * In a single round, each host sends more sessions than the merged page will use (pages.ts). If
 * states are large, it is cheaper to find the page's entries first, and fetch only their states
 * (offsets.ts).
 */
import { LruCache } from "../../../shared/collections/lru_cache.ts";
import { encodedStateOf } from "../requests/states.ts";
import { queryPageAt } from "./offsets.ts";
import { likelyShare, type MergedPage, queryPage } from "./pages.ts";
import type { IndexHosts, PageInput } from "./requests.ts";

/** Another round costs about as much as sending this many bytes of states that no page shows. */
const roundBytes = 32 * 1024;

/** Reads the pages of a program's queries. */
export class PageReader {
  /**
   * By index and fields: the mean size of a state in the previous page, or 0 if that was the last.
   */
  readonly #stateBytes = new LruCache<number>(1024);

  async read(
    hosts: IndexHosts,
    input: PageInput,
    { offset, isUnique }: { readonly offset: number; readonly isUnique: boolean },
  ): Promise<MergedPage> {
    if (offset > 0) return await queryPageAt(hosts, input, offset);
    if (isUnique || input.partition !== undefined) return await queryPage(hosts, input, isUnique);
    const name = `${hosts.type} ${input.signature} ${input.fields}`;
    const page = wastesMuch(hosts, input.limit, this.#stateBytes.get(name) ?? 0)
      ? await queryPageAt(hosts, input, 0)
      : await queryPage(hosts, input, false);
    const bytes = page.sessions.reduce((sum, it) => sum + encodedStateOf(it)!.length, 0);
    this.#stateBytes.set(name, page.next === undefined ? 0 : bytes / page.sessions.length);
    return page;
  }
}

/** True if the unused states of a single round would cost more than another round. */
function wastesMuch(hosts: IndexHosts, limit: number, stateBytes: number): boolean {
  if (stateBytes * limit * hosts.count < roundBytes) return false;
  if (hosts.areOnOneHost(hosts.all)) return false;
  let sent = 0;
  for (const own of Map.groupBy(hosts.all, (it) => hosts.ownerOf(it)).values()) {
    sent += likelyShare(limit, own.length / hosts.count);
  }
  return (sent - limit) * stateBytes > roundBytes;
}
