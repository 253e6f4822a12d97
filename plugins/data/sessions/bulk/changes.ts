/**
 * Updates or deletes a page of sessions by compare-and-set. If a call has changed a session since
 * it was read, the session is read again and the change is repeated on its new state.
 */
import { forEachConcurrently, textOf } from "../../../../core/mod.ts";
import { listedState } from "../requests/listing.ts";
import { concurrentShards } from "../../shards/requests/client.ts";
import type { ListedSession } from "../../shards/requests/requests.ts";
import { encodedStateOf, stateVersionOf, type VersionedState } from "../requests/states.ts";
import type { BulkShards } from "./requests.ts";
import type { BulkTally } from "./tally.ts";
import { type DecodeStates, deletedVersion, isSelected, type Selection } from "./selection.ts";
import type { BulkWriter, PlannedWrite } from "./writer.ts";

const maxAttempts = 50;
const tooBusy = `calls have changed it during each of ${maxAttempts} attempts`;

/** The parts of an update or deletion. */
export interface BulkChange {
  readonly shards: BulkShards;
  readonly selection: Selection;
  readonly writer: BulkWriter;
  readonly tally: BulkTally;
  readonly decode: DecodeStates;
  /** Returns the write for a session, or undefined if it needs none. */
  plan(key: string, state: unknown): PlannedWrite | undefined | Promise<PlannedWrite | undefined>;
}

/**
 * Applies a change to a page. A session that is listed without its state is written
 * unconditionally.
 */
export async function changePage(
  change: BulkChange,
  page: readonly ListedSession[],
): Promise<void> {
  const { shards, writer, tally } = change;
  let sessions = page;
  for (let attempt = 1; sessions.length > 0; attempt++) {
    const writes = await planWrites(change, sessions, attempt > 1);
    const conflicts: string[] = [];
    const outcomes = await writer.write(writes);
    for (const [at, outcome] of outcomes.entries()) {
      const { key } = writes[at];
      if (outcome !== "conflict") tally.add(key, outcome);
      else if (attempt < maxAttempts) conflicts.push(key);
      else tally.add(key, { reason: tooBusy });
    }
    sessions = await readAgain(shards, conflicts);
  }
}

async function planWrites(
  change: BulkChange,
  sessions: readonly ListedSession[],
  isRetry: boolean,
): Promise<PlannedWrite[]> {
  const stateReaders = await change.decode(sessions);
  const writes: PlannedWrite[] = [];
  for (const [at, session] of sessions.entries()) {
    const [key] = session;
    try {
      const state = stateReaders[at]();
      if (isRetry && !isSelected(change.selection, key, state)) continue;
      const write = await change.plan(key, state);
      if (write === undefined) change.tally.add(key, "unchanged");
      else writes.push({ ...write, expected: expectationOf(session) });
    } catch (error) {
      change.tally.add(key, { reason: textOf(error) });
    }
  }
  return writes;
}

/** Returns what a write must find: no session (null), the listed state, or anything (undefined). */
function expectationOf(session: ListedSession): VersionedState | null | undefined {
  const stateVersion = stateVersionOf(session);
  if (stateVersion === deletedVersion) return null;
  const state = encodedStateOf(session);
  return state && { stateVersion, state };
}

/** Returns those of the sessions that still exist. */
async function readAgain(shards: BulkShards, keys: readonly string[]): Promise<ListedSession[]> {
  const sessions: ListedSession[] = [];
  await forEachConcurrently(keys, concurrentShards, async (key) => {
    const image = await shards.ask(shards.shardOf(key), "get", { key });
    if (image === null) return;
    const [_key, stateVersion, state] = image;
    sessions.push(listedState(key, stateVersion, state));
  });
  return sessions;
}
