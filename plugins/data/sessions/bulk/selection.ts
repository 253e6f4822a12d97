/** Finds the sessions that a bulk operation applies to. */
import { MycnetError } from "../../../../core/mod.ts";
import { decodeState } from "../../../shared/encoding/stored_state.ts";
import { eachPage } from "../../../shared/shards/paging.ts";
import { listedState, listSessions } from "../requests/listing.ts";
import type { KeyedState } from "../requests/states.ts";
import type { ListedSession, Page } from "../../shards/requests/requests.ts";
import type { BulkShards } from "./requests.ts";

/** The state version with which a page lists a deleted session. */
export const deletedVersion = 0;
const eraseCursorPattern = /^(?<shard>live|\d+)\/(?<key>.*)$/s;

/**
 * Returns one function per session, which returns its state, or throws if it cannot be converted.
 */
export type DecodeStates = (sessions: readonly ListedSession[]) => Promise<(() => unknown)[]>;

/** Selects sessions by conditions on an index. */
export interface IndexFilter {
  /** True if a change can move a session into a later page. */
  readonly isOrdered: boolean;
  /** See {@linkcode selectedPages}. */
  pages(shards: BulkShards, prefix: string, start: string): AsyncIterable<Page>;
  matches(key: string, state: unknown): boolean;
}

/** A prefix, and the entries of an index if there is one. */
export interface Selection {
  readonly prefix: string;
  readonly index?: IndexFilter | undefined;
}

/**
 * Yields the selected sessions.
 * @param states "none" for a deletion, which gets the expired sessions too.
 * @param start the `next` of an earlier page, or "".
 */
export async function* selectedPages(
  shards: BulkShards,
  { prefix, index }: Selection,
  states: "stored" | "none",
  start = "",
): AsyncGenerator<Page> {
  if (index !== undefined) return yield* index.pages(shards, prefix, start);
  const query = {
    prefix,
    after: start,
    states,
    hasLateTimer: false,
    withExpired: states === "none",
  };
  for await (const sessions of listSessions(shards, query)) {
    if (sessions.length === 0) continue;
    const [lastKey] = sessions.at(-1)!;
    yield { sessions, next: lastKey };
  }
}

/**
 * Like `selectedPages`, for a deletion. With `eraseHistory`, the live sessions are followed by the
 * deleted ones that the history of each shard still holds. The cursor is then `live/<key>` at
 * first, and `<shard>/<key>` afterwards.
 */
export async function* pagesToDelete(
  { shards, decode }: { readonly shards: BulkShards; readonly decode: DecodeStates },
  selection: Selection,
  eraseHistory: boolean,
  start = "",
): AsyncGenerator<Page> {
  const { prefix } = selection;
  if (!eraseHistory) {
    return yield* selectedPages(shards, selection, "none", start);
  }
  const cursor = parseEraseCursor(start || "live/", shards.all.length);
  if (cursor.shard === "live") {
    for await (const { sessions, next } of selectedPages(shards, selection, "none", cursor.key)) {
      yield { sessions, next: next === undefined ? "0/" : `live/${next}` };
    }
  }
  const firstShard = cursor.shard === "live" ? 0 : Number(cursor.shard);
  for (const shard of shards.all.slice(firstShard)) {
    const first = cursor.shard === String(shard) ? cursor.key : "";
    // The first page has the empty cursor, and starts where the caller's cursor says.
    const pages = eachPage((it) =>
      shards.ask(shard, "deletedKeys", { prefix, after: it || first })
    );
    for await (const { sessions, next } of pages) {
      const keys = await selectedKeys(decode, selection, sessions);
      yield {
        sessions: keys.map((key) => listedState(key, deletedVersion)),
        next: next === undefined ? `${shard + 1}/` : `${shard}/${next}`,
      };
    }
  }
}

/** @throws `invalid_argument`. */
function parseEraseCursor(text: string, shardCount: number): { shard: string; key: string } {
  const { shard, key } = eraseCursorPattern.exec(text)?.groups ?? {};
  // The cursor after the last page names the shard after the last.
  if (shard === undefined || Number(shard) > shardCount) {
    throw new MycnetError("invalid_argument", "after: expected the `next` of an earlier answer");
  }
  return { shard, key };
}

/** Returns the keys of the deleted sessions whose last state was in the selection. */
async function selectedKeys(
  decode: DecodeStates,
  selection: Selection,
  deleted: readonly KeyedState[],
): Promise<string[]> {
  if (selection.index === undefined) return deleted.map((it) => it.key);
  const listed = deleted.map((it) => listedState(it.key, it.stateVersion, it.state));
  const stateReaders = await decode(listed);
  return deleted.filter(({ key, state }, at) => {
    try {
      return isSelected(selection, key, stateReaders[at]());
    } catch {
      // A state that cannot be migrated is judged as it is stored.
      return isSelected(selection, key, decodeState(state));
    }
  }).map((it) => it.key);
}

/** True if a session of the selection still belongs to it with this state. */
export function isSelected({ index }: Selection, key: string, state: unknown): boolean {
  return index?.matches(key, state) ?? true;
}

/** Returns the error for a selection by index where nothing provides indexes. */
export function noIndexes(): MycnetError {
  return new MycnetError("plugin_missing", "this node cannot select sessions by an index");
}
