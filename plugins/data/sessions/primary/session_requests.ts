/**
 * Answers an operator's requests about single sessions: delete one, restore one from a backup, and
 * retry its parked timers. An image is a whole session as a backup holds it.
 */
import { decode, encode } from "@mycnet/protocols/codec";
import { restoreEventFloor } from "@mycnet/protocols/coordination";
import {
  deleteSession,
  eventFloor,
  eventFloorRow,
  recordRow,
  type Row,
  type SessionRecord,
} from "@mycnet/protocols/sessions";
import { inCleanContext } from "../../../../core/mod.ts";
import type { ResultImage, SessionImage } from "../../../shared/backup/blocks.ts";
import type { ShardHandlers } from "../../shards/primary/feature.ts";
import { checkServing, lockKey, lockWaitMs } from "../../shards/primary/primary.ts";
import { addSession, resultRow } from "../../shards/records/images.ts";
import type { SessionRequests } from "../../shards/requests/requests.ts";
import { deletionOf } from "../../shards/rows/row_order.ts";
import { deletionLimits, scanInSteps } from "../../shards/term/scan.ts";
import type { SessionPrimary } from "./session_runner.ts";

/** How long the outcome of `replace` is kept for retries, in ms. */
const receiptMs = 10 * 60_000;
/** A request's id acts as a client with only this call, so that a retry finds its receipt. */
const onlyCall = 1;

interface Replacement {
  /** The id of the request. */
  readonly id: string;
  readonly key: string;
  /** Undefined to delete the session. */
  readonly image: SessionImage | undefined;
  readonly eraseHistory: boolean | undefined;
  readonly by: string | undefined;
}

export const sessionRequests: ShardHandlers<SessionPrimary, SessionRequests> = {
  /** Replaces a session with an image from a backup, or deletes it. Returns true if it existed. */
  async replace(primary, request, { by }) {
    const { id, key, results, overwrite, eraseHistory } = request;
    const { term } = primary;
    const image = request.image && await migrateForIndexes(primary, request.image);
    using _lock = await lockKey(primary, key);
    checkServing(primary);
    const earlier = term.resultOf(id, onlyCall);
    if (earlier instanceof Uint8Array) return await term.answer(decode(earlier) as boolean);
    const record = term.recordOf(key);
    const existed = record !== undefined;
    const mustWrite = existed ? overwrite : image !== undefined || eraseHistory;
    if (mustWrite) {
      if (image === undefined && !eraseHistory) term.growth.checkDeletion();
      using _claims = image && await admitImage(primary, image, record);
      checkServing(primary);
      appendReplacement(primary, { id, key, image, eraseHistory, by }, record);
      if (results !== undefined) await replaceResults(primary, key, results);
    }
    return await term.answer(existed);
  },

  async retryTimers(primary, { key }) {
    using _lock = await lockKey(primary, key);
    checkServing(primary);
    return await primary.term.answer(primary.runner.scheduler.losses.retry(key));
  },
};

/** Appends one entry that deletes a session, restores its image if any, and keeps a receipt. */
function appendReplacement(
  primary: SessionPrimary,
  { id, key, image, eraseHistory, by }: Replacement,
  before: SessionRecord | undefined,
): void {
  const { type, term, subscriptions } = primary;
  const rows: Row[] = [];
  deleteSession(key, before?.events, term.read, rows);
  if (image) restoreSession(primary, image, before?.events?.last, rows);
  // The restore writes some of the rows that the deletion has just removed.
  const lastWritePerRow = [...new Map(rows.map((it) => [it.key, it])).values()];

  const time = type.host.wallTime();
  const expires = time + receiptMs;
  const existed = encode(before !== undefined);
  const receipt = { client: id, sequence: onlyCall, acknowledged: 0, expires, result: existed };
  const name = image ? "restore" : "delete";
  const cause = { kind: "operator", name, id, by, erased: eraseHistory ? [key] : [] } as const;
  const onCommit = () => subscriptions.end(key);
  term.append({ time, rows: lastWritePerRow, receipt, onCommit }, cause);
}

/** Migrates an older image if the type has indexes, because they check the migrated values. */
async function migrateForIndexes(
  { type, runner }: SessionPrimary,
  image: SessionImage,
): Promise<SessionImage> {
  const [key, stateVersion, state, ...rest] = image;
  if (!runner.calls.admission.isNeeded || stateVersion >= type.stateVersion) return image;
  const record = { stateVersion, state, usedAt: 0, timers: [], events: undefined };
  const migrated = await inCleanContext(() => type.migrate(key, record));
  return [key, migrated.stateVersion, migrated.state, ...rest];
}

/** @throws `unique_violation` if another session has one of its unique values by now. */
function admitImage(
  { runner }: SessionPrimary,
  [key, stateVersion, state]: SessionImage,
  before: SessionRecord | undefined,
): Promise<Disposable> | undefined {
  const call = { deadline: () => lockWaitMs };
  return runner.calls.admission.admit({ key, before, after: { state, stateVersion }, call });
}

/**
 * Restores a session's idempotency keys too. Otherwise a call that was undone would count as done.
 */
async function replaceResults(
  { term }: SessionPrimary,
  key: string,
  results: readonly ResultImage[],
): Promise<void> {
  const prefix = `i${recordRow(key)}`;
  const kept = results.map(resultRow);
  const keptKeys = new Set(kept.map((it) => it.key));
  const committed = () => term.answer(null);
  term.write(kept);
  if (kept.length > 0) await committed();
  const resultRows = { after: prefix, before: `${prefix}#` };
  for await (const rows of scanInSteps(term, resultRows, deletionLimits)) {
    const later = rows.map((it) => it.key).filter((it) => !keptKeys.has(it));
    term.write(later.map(deletionOf));
    if (later.length > 0) await committed();
  }
}

/** Adds the writes that restore one session. Its next event gets a number that was never used. */
function restoreSession(
  { type, term }: SessionPrimary,
  image: SessionImage,
  lastEvent: number | undefined,
  rows: Row[],
): void {
  // `used` is the last event number that the key is known to have used. `floor` is also above those
  // that a restore may have lost.
  const used = lastEvent ?? eventFloor(term.read);
  const floor = Math.max(restoreEventFloor(type.host.wallTime()), used, eventFloor(term.read));
  addSession(type, image, used, rows, floor);
  const [_key, _stateVersion, _state, _changedAt, _usedAt, _timers, events] = image;
  // Without events the record has no range, so the shard's floor must keep its numbers rising.
  if (events === undefined) rows.push({ key: eventFloorRow, value: encode(floor), due: 0 });
}
