/**
 * Decodes a shard's page of the change feed into items, in the order of their delivery. Each item
 * has the cursor that follows it, so that a consumer's progress can stop anywhere within a page.
 */
import { viewRecord } from "@mycnet/protocols/sessions";
import type { Host, SessionChange, SessionDefinition } from "../../../../core/mod.ts";
import { entryOf, listedState } from "../requests/listing.ts";
import { inVersion } from "../requests/state_conversion.ts";
import {
  encodedStateOf,
  type SessionShards,
  stateVersionOf,
  type VersionedState,
} from "../requests/states.ts";
import type { FeedCursor, FeedPage } from "./requests.ts";
import { viewChange } from "./rows.ts";

/** A change, a listed session, or the current state of a key that is delivered again. */
export interface FeedItem {
  readonly change: SessionChange<unknown>;
  /** The shard's cursor once this item is complete. */
  readonly cursor: FeedCursor;
  readonly bytes: number;
  /** True for the current state of a key that is retried or redelivered. */
  readonly isCurrent: boolean;
  /** See `CurrentSession.redelivery`. */
  readonly redelivery?: string | undefined;
  /**
   * For a retry that overtakes the change at which its shard is blocked: the position of its state.
   */
  readonly aheadTo?: number | undefined;
  /** Why its state cannot be migrated. No handler gets such a change. */
  readonly problem: Error | undefined;
}

/** An item whose state is still encoded. */
interface StoredItem extends Omit<FeedItem, "change" | "problem"> {
  readonly change: Omit<SessionChange<unknown>, "state" | "shard">;
  readonly after: VersionedState | undefined;
}

/** What decoding needs. */
export interface PageSource {
  readonly host: Host;
  readonly definition: SessionDefinition;
  readonly shards: SessionShards;
}

/**
 * Decodes the page that follows a cursor.
 * @throws `unavailable` if no host can convert its states.
 */
export async function itemsOf(
  { host, definition, shards }: PageSource,
  shard: number,
  from: FeedCursor,
  page: FeedPage,
): Promise<FeedItem[]> {
  const stored = storedItemsOf(host, from, page);
  const sessions = stored.map(({ change: { key }, after }) =>
    // A deletion has no state, and gets version 0.
    listedState(key, after?.stateVersion ?? 0, after?.state)
  );
  const version = definition.session.stateVersion ?? 1;
  const problems = new Map<string, Error>();
  const converted = await inVersion(shards, version, sessions, (key, it) => problems.set(key, it));
  return stored.map(({ change, cursor, bytes, isCurrent, redelivery, aheadTo }, at) => {
    const session = converted[at];
    // A page may have several states of one key, and only those that are still older have failed.
    const isStillOlder = encodedStateOf(session) !== undefined && stateVersionOf(session) < version;
    const problem = isStillOlder ? problems.get(change.key) : undefined;
    const state = problem === undefined ? entryOf(definition, session).state : undefined;
    const delivered = { ...change, state, shard };
    return { change: delivered, cursor, bytes, isCurrent, redelivery, aheadTo, problem };
  });
}

/**
 * Orders the parts of a page. Retries that overtake a failing change come first. The changes
 * follow, then the next sessions of the listing, which is a new consumer's pass over all sessions,
 * and last the current states of retried keys, so that no older state follows a newer one.
 */
function storedItemsOf(host: Host, from: FeedCursor, page: FeedPage): StoredItem[] {
  const changes = page.changes.map((row): StoredItem => {
    const { key, time, cause, position, after } = viewChange(row);
    const change = { key, time: new Date(time), cause, position };
    const [_position, encoded] = row;
    return {
      change,
      after,
      cursor: { ...from, position },
      bytes: encoded.length,
      isCurrent: false,
    };
  });
  const { position } = page.cursor;
  const sessionItem = (key: string, record: Uint8Array | undefined, cursor: FeedCursor) => {
    const after = record && viewRecord(record);
    const time = new Date(after?.changedAt ?? host.wallTime());
    const change = { key, time, cause: undefined, position: cursor.position };
    return { change, after, cursor, bytes: record?.length ?? 0, isCurrent: false };
  };
  const listed = page.records.map(([key, record]) =>
    sessionItem(key, record, { position, listedKey: key })
  );
  const current = (page.current ?? []).map(({ key, record, redelivery }) => ({
    ...sessionItem(key, record, page.cursor),
    isCurrent: true,
    redelivery,
  }));
  const ahead = (page.ahead?.sessions ?? []).map(({ key, record }) => ({
    ...sessionItem(key, record, from),
    isCurrent: true,
    aheadTo: page.ahead!.position,
  }));
  return [...ahead, ...changes, ...listed, ...current];
}
