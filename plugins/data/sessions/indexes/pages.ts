/** Reads a page from all hosts of a type, and merges their answers. */
import { createHash } from "node:crypto";
import { mebibyte, MycnetError } from "../../../../core/mod.ts";
import type { ListedSession } from "../../shards/requests/requests.ts";
import type { HostAnswer } from "../../shards/requests/type_shards.ts";
import { sortable } from "../../shards/rows/row_order.ts";
import { restOfRange } from "./conditions.ts";
import { isExclusive } from "./entries.ts";
import {
  askAboutTerms,
  type EntriesInput,
  homeOf,
  type HostPage,
  type IndexHosts,
  type PageInput,
  type ScanResult,
} from "./requests.ts";

/** The most that the states of a live query's page may take, in MiB. */
const maxLiveMiB = 32;
/** To look for a unique value in so many shards of one host costs less than to ask for its claim. */
const maxProbedShards = 8;

/** The first sessions of all shards. */
export interface MergedPage {
  readonly sessions: readonly ListedSession[];
  /** The position of the last session, if others follow. */
  readonly next: string | undefined;
  /** Set if the request has `counted`. */
  readonly total?: number | undefined;
}

/** Counts the sessions of a query. */
export async function queryCount(hosts: IndexHosts, input: EntriesInput): Promise<number> {
  if (input.terms?.length === 0) return 0;
  const answers = await hosts.readHosts(hosts.shardsOf(input.partition), "count", () => input);
  return answers.reduce((sum, it) => sum + it.result, 0);
}

/** Adds up the totals of the hosts, if they were asked for. */
export function totalOf(answers: readonly HostAnswer<ScanResult>[]): number | undefined {
  if (answers[0].result.total === undefined) return undefined;
  return answers.reduce((sum, it) => sum + it.result.total!, 0);
}

/** Returns a page of a query. */
export async function queryPage(
  hosts: IndexHosts,
  input: PageInput,
  isUnique: boolean,
): Promise<MergedPage> {
  const { signature, term, partition, stateVersion, defaulted, unchangedSince } = input;
  const { terms, counted } = input;
  if (terms?.length === 0) return { sessions: [], next: undefined, total: counted && 0 };
  const isLookUp = isUnique && terms === undefined && counted === undefined;
  if (!isLookUp || !isExclusive(term) || partition !== undefined) {
    return await readShards(hosts, hosts.shardsOf(partition), input);
  }
  const near = hosts.count <= maxProbedShards && await hosts.readCopies(hosts.all, "page", input);
  if (near) return mergePages([near.result], input);
  const home = homeOf(hosts, term);
  const level = { stateVersion, defaulted, unchangedSince };
  const [claimants] = await askAboutTerms(
    hosts,
    "claimants",
    [home],
    (terms) => ({ signature, terms, level, losses: hosts.losses }),
  );
  if (claimants === "none") return { sessions: [], next: undefined };
  const page = await readShards(hosts, claimants ?? [], { ...input, isProbe: true });
  // The value may have moved meanwhile, or a conversion may have given it to a session unclaimed.
  return page.sessions.length > 0 ? page : await readShards(hosts, hosts.all, input);
}

/**
 * Reads on where its size has cut a page short, because a live query has no cursor.
 * @throws `too_large`.
 */
export async function fillPage(
  hosts: IndexHosts,
  input: PageInput,
  first: MergedPage,
): Promise<MergedPage> {
  let { sessions, next } = first;
  while (next !== undefined && sessions.length < input.limit) {
    if (sessions.reduce((sum, [, bytes]) => sum + bytes, 0) > maxLiveMiB * mebibyte) {
      const message = `a live query of "${input.name}" has more than ${maxLiveMiB} MiB of states`;
      throw new MycnetError("too_large", message, { remedy: "Lower its limit." });
    }
    const range = restOfRange(input.range, next, input.isBackward);
    const limit = input.limit - sessions.length;
    const more = await readShards(hosts, hosts.shardsOf(input.partition), {
      ...input,
      range,
      limit,
    });
    // A session may have moved in the order since the last read.
    const keys = new Set(more.sessions.map(([key]) => key));
    sessions = [...sessions.filter(([key]) => !keys.has(key)), ...more.sessions];
    next = more.next;
  }
  return { sessions, next };
}

/** Asks each host for its likely share of the page, and for a whole page if that was too little. */
async function readShards(
  hosts: IndexHosts,
  shards: readonly number[],
  input: PageInput,
): Promise<MergedPage> {
  const limitFor = (own: readonly number[]) => likelyShare(input.limit, own.length / shards.length);
  const shares = await hosts.readHosts(
    shards,
    "page",
    (own) => ({ ...input, limit: limitFor(own) }),
  );
  const page = mergePages(shares.map((it) => it.result), input);
  const isCutByShare = page.sessions.length < input.limit &&
    shares.some(({ shards, result }) => result.hasMore && result.items.length === limitFor(shards));
  const total = input.counted && totalOf(shares);
  if (!isCutByShare) return { ...page, total };
  const answers = await hosts.readHosts(shards, "page", () => ({ ...input, counted: undefined }));
  return { ...mergePages(answers.map((it) => it.result), input), total };
}

/**
 * Returns how many sessions to ask of a host with a fraction of the shards. Keys are hashed to
 * shards, so its part of a page is binomial, and rarely exceeds the mean by three deviations.
 */
export function likelyShare(limit: number, fraction: number): number {
  const mean = limit * fraction;
  return Math.min(limit, Math.ceil(mean + 3 * Math.sqrt(mean * (1 - fraction))));
}

/** Returns a hash of the keys and states of some sessions. */
export function digestOf(sessions: readonly ListedSession[]): string {
  if (sessions.length === 0) return "";
  const hash = createHash("sha256");
  for (const [key, bytes, , , stateVersion, state] of sessions) {
    hash.update(JSON.stringify([key, bytes, stateVersion])).update(state!);
  }
  return hash.digest("base64");
}

/** Merges the pages of hosts. A page that its size has cut short ends the merged one too. */
export function mergePages(
  pages: readonly HostPage[],
  input: Pick<PageInput, "isBackward" | "limit">,
): MergedPage {
  const { items, hasMore } = mergeRuns(pages, input);
  return { sessions: items.map((it) => it[1]), next: hasMore ? items.at(-1)?.[0] : undefined };
}

/** The first items of an ordered list, each with its position. */
export interface Run<T> {
  readonly items: readonly (readonly [position: string, value: T])[];
  readonly hasMore: boolean;
}

/** Merges runs up to a limit, or to the end of one that has more. */
export function mergeRuns<T>(
  runs: readonly Run<T>[],
  { isBackward, limit }: Pick<PageInput, "isBackward" | "limit">,
): Run<T> {
  const heads = runs.filter((it) => it.items.length > 0)
    .map((run) => ({ run, at: 0, order: sortable(run.items[0][0]) }));
  const items: Run<T>["items"][number][] = [];
  while (heads.length > 0 && items.length < limit) {
    const head = heads.reduce((a, b) => a.order < b.order === isBackward ? b : a);
    items.push(head.run.items[head.at]);
    head.at++;
    if (head.at < head.run.items.length) head.order = sortable(head.run.items[head.at][0]);
    else if (head.run.hasMore) break;
    else heads.splice(heads.indexOf(head), 1);
  }
  return { items, hasMore: heads.length > 0 };
}
