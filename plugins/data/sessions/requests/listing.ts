/**
 * Lists the sessions of a type in key order.
 *
 * Keys are hashed to shards, so a listing is a k-way merge. Each round fetches a page from the
 * shards whose buffers run low, and yields the sessions up to the lowest key that every shard has
 * reached.
 *
 * Say that shard 0 has been read up to "d" and shard 1 up to "m". Then the sessions up to "d" are
 * yielded. Those from "e" to "m" stay unread, since shard 0 may still have keys between them.
 */
import {
  forEachConcurrently,
  isTable,
  type SessionDefinition,
  type SessionEntry,
  type SessionListOptions,
} from "../../../../core/mod.ts";
import { decodeState } from "../../../shared/encoding/stored_state.ts";
import { partitionOf } from "../../../shared/shards/placement.ts";
import { fillDefaults } from "../../../shared/records/state_defaults.ts";
import { visibleRecord } from "../../../shared/records/known_fields.ts";
import { concurrentShards } from "../../shards/requests/client.ts";
import type {
  ListedSession,
  ListingRequests,
  Page,
  PageQuery,
} from "../../shards/requests/requests.ts";
import type { HostAsker, TypeShards } from "../../shards/requests/type_shards.ts";
import { keyOrder } from "../../shards/rows/row_keys.ts";
import { byOrder } from "../../shards/rows/row_order.ts";
import { needsNewerCode } from "./state_conversion.ts";

/** Pages start small, so that a short listing is cheap. */
const firstPageSessions = 16;
const pageGrowth = 4;
const maxPageSessions = 512;
/** A partition is in one shard, so its first page can be larger. */
const firstPartitionPageSessions = maxPageSessions / pageGrowth;
/** The size of the pages of all shards together, in bytes. */
const roundBytes = 4 * 1024 * 1024;
/** `roundBytes` is divided by at least this, so that few shards do not get huge pages. */
const minPagesPerRound = 8;

/** What to list. */
export type ListQuery = Pick<
  PageQuery,
  "prefix" | "after" | "states" | "stateVersion" | "hasLateTimer" | "withExpired"
>;

/** The position of a listing in one shard. */
interface Cursor {
  readonly shard: number;
  /** The last key that the shard has looked at. Undefined at its end. */
  after: string | undefined;
  pages: number;
  /** The next page is fetched when only this many sessions are unread. */
  refillAt: number;
  readonly unread: { readonly order: string; readonly session: ListedSession }[];
}

/** Runs one round of requests of a listing, on the shards that it passes to it. */
export type AdmitRound = (round: (shards: TypeShards) => Promise<void>) => Promise<void>;

/**
 * Yields sessions in batches. If the type is resharded meanwhile, `admit` passes the new shards,
 * and the listing continues in those after the last key that it has yielded.
 */
export async function* listSessions(
  shards: TypeShards,
  query: ListQuery,
  admit: AdmitRound = (round) => round(shards),
): AsyncGenerator<ListedSession[]> {
  const partition = shards.isPartitioned ? partitionOf(query.prefix) : undefined;
  const cursors = shards.shardsOf(partition).map((shard): Cursor => (
    { shard, after: query.after, pages: 0, refillAt: 0, unread: [] }
  ));
  const firstLimit = partition === undefined ? firstPageSessions : firstPartitionPageSessions;
  const maxBytes = Math.ceil(roundBytes / Math.max(minPagesPerRound, cursors.length));
  const nextPageOf = ({ after, pages }: Cursor): PageQuery => {
    const limit = Math.min(maxPageSessions, firstLimit * pageGrowth ** pages);
    return { ...query, after: after!, limit, maxBytes, isFirst: pages === 0 };
  };
  let currentShards = shards;
  const isResharded = () => currentShards.layout !== shards.layout;
  let lastKey = query.after;
  let unfinished = cursors;
  while (unfinished.length > 0) {
    const low = unfinished.filter((it) => it.unread.length <= it.refillAt);
    await admit(async (admitted) => {
      currentShards = admitted;
      if (isResharded()) return;
      const pages = await readPages(admitted, new Map(low.map((it) => [it.shard, nextPageOf(it)])));
      for (const cursor of low) addPage(cursor, pages.get(cursor.shard)!);
    });
    if (isResharded()) {
      return yield* listSessions(currentShards, { ...query, after: lastKey }, admit);
    }
    unfinished = unfinished.filter((it) => it.after !== undefined);
    const lowestReached = unfinished.map((it) => keyOrder(it.after!)).sort().at(0);
    const batch = takeUpTo(cursors, lowestReached);
    const last = batch.at(-1);
    if (last !== undefined) [lastKey] = last;
    yield batch;
  }
}

/** Removes the unread sessions up to a bound, or all without one, and returns them in key order. */
function takeUpTo(cursors: readonly Cursor[], bound: string | undefined): ListedSession[] {
  const taken = cursors.map(({ unread }) => {
    const count = unread.findLastIndex((it) => bound === undefined || it.order <= bound) + 1;
    return unread.splice(0, count);
  });
  return taken[0].concat(...taken.slice(1)).sort(byOrder).map((it) => it.session);
}

/**
 * Reads a page of each shard: with one request per host, and singly for the shards that this
 * misses.
 */
async function readPages(
  shards: TypeShards,
  queries: ReadonlyMap<number, PageQuery>,
): Promise<Map<number, Page>> {
  const asked = [...queries.keys()];
  const pages = new Map<number, Page>();
  const inputFor = (own: readonly number[]) => ({ queries: own.map((it) => queries.get(it)!) });
  const answers = asked.length < 2 ? [] : await (shards as TypeShards & HostAsker<ListingRequests>)
    .readHosts(asked.slice(0, concurrentShards), "listShards", inputFor);
  for (const { shards: own, result } of answers) {
    for (const [at, page] of result.entries()) pages.set(own[at], page);
  }
  const rest = asked.filter((it) => !pages.has(it));
  await forEachConcurrently(rest, concurrentShards, async (shard) => {
    pages.set(shard, await shards.read(shard, "list", queries.get(shard)!));
  });
  return pages;
}

function addPage(cursor: Cursor, { sessions, next }: Page): void {
  for (const session of sessions) {
    const [key] = session;
    cursor.unread.push({ order: keyOrder(key), session });
  }
  cursor.pages++;
  cursor.after = next;
  cursor.refillAt = Math.floor(sessions.length / 2);
}

export async function totalOf(shards: TypeShards, of: "sessions" | "bytes"): Promise<number> {
  let total = 0;
  await forEachConcurrently(shards.all, concurrentShards, async (shard) => {
    const part = await shards.read(shard, "total", { of });
    total += part;
  });
  return total;
}

/** Returns a session in the form of a listing, given only its key and its state. */
export function listedState(key: string, stateVersion: number, state?: Uint8Array): ListedSession {
  const bytes = state?.length ?? 0;
  const changedAt = 0;
  return [key, bytes, changedAt, [], stateVersion, state];
}

/** Returns the query of `SessionCollection.list`. */
export function queryOf({ prefix = "", after = "", states }: SessionListOptions): ListQuery {
  return { prefix, after, states: states === false ? "none" : "migrated", hasLateTimer: false };
}

/**
 * Returns a listed session as a program sees it. A table hides the fields that it does not declare.
 */
export function entryOf(
  definition: SessionDefinition,
  session: ListedSession,
): SessionEntry<unknown> {
  if (!isTable(definition)) return wholeEntryOf(definition, session);
  const stored = decodedStateOf(definition, session);
  const state = stored === undefined ? undefined : visibleRecord(definition.session.state, stored);
  return entryWithState(session, state);
}

/** Returns a listed session with all its stored fields. */
export function wholeEntryOf(
  definition: SessionDefinition,
  session: ListedSession,
): SessionEntry<unknown> {
  const state = decodedStateOf(definition, session);
  if (state !== undefined) fillDefaults(definition.session.state, state);
  return entryWithState(session, state);
}

/** @throws `unavailable` if the state has another version than the definition. */
function decodedStateOf(definition: SessionDefinition, session: ListedSession): unknown {
  const [key, _bytes, _changedAt, _timers, stateVersion, state] = session;
  if (state === undefined) return undefined;
  const { stateVersion: expected = 1 } = definition.session;
  if (stateVersion === expected) return decodeState(state);
  const message = `${definition.name}/${key} has state version ${stateVersion} on its host, but ` +
    `this program has version ${expected}`;
  throw needsNewerCode(message, "Finish the deploy, or list with states: false.");
}

function entryWithState(session: ListedSession, state: unknown): SessionEntry<unknown> {
  const [key, bytes, changedAt, timers] = session;
  return {
    key,
    state,
    bytes,
    changedAt: changedAt === 0 ? undefined : new Date(changedAt),
    timers: timers.length,
  };
}
