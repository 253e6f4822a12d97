/** Reads a page from all hosts of a type, and merges their answers. */
import type { ListedSession } from "../../../shared/backup/shard_requests.ts";
import { sortable } from "../host/row_order.ts";
import { isExclusive } from "./entries.ts";
import { askAboutTerms, type HostPage, type IndexHosts, type PageInput } from "./requests.ts";

/** The first sessions of all shards. */
export interface MergedPage {
  readonly sessions: readonly ListedSession[];
  /** The position of the last session, if others follow. */
  readonly next: string | undefined;
}

/** Returns a page of a query. */
export async function queryPage(
  hosts: IndexHosts,
  input: PageInput,
  isUnique: boolean,
): Promise<MergedPage> {
  const read = async (shards: readonly number[]): Promise<MergedPage> => {
    const answers = await hosts.askHosts(shards, "page", () => input);
    return mergePages(answers.map((it) => it.result), input);
  };
  const { signature, term } = input;
  if (!isUnique || !isExclusive(term)) return await read(hosts.all);
  const home = [hosts.shardOf(term), term] as const;
  const [claimants] = await askAboutTerms(
    hosts,
    "claimants",
    [home],
    (terms) => ({ signature, terms }),
  );
  const page = await read(claimants ?? []);
  // Claims are hints, so only all shards together can tell that no session has a value.
  return page.sessions.length > 0 ? page : await read(hosts.all);
}

/** Merges the pages of hosts. A page that its size has cut short ends the merged one too. */
export function mergePages(
  pages: readonly HostPage[],
  { isBackward, limit }: Pick<PageInput, "isBackward" | "limit">,
): MergedPage {
  const sorted = pages.flatMap(({ items, hasMore }) =>
    items.map(([position, session], at) => {
      return {
        position,
        session,
        order: sortable(position),
        isLast: hasMore && at === items.length - 1,
      };
    })
  ).sort((a, b) => a.order < b.order === isBackward ? 1 : -1);
  const known = sorted.findIndex((it) => it.isLast) + 1 || sorted.length;
  const taken = sorted.slice(0, Math.min(limit, known));
  const hasMore = taken.length < sorted.length || pages.some((it) => it.hasMore);
  return {
    sessions: taken.map((it) => it.session),
    next: hasMore ? taken.at(-1)!.position : undefined,
  };
}
