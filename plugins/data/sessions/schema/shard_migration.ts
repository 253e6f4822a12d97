/**
 * A primary's part in `mycnet sessions migrate`. States are normally converted only when a call
 * changes them. This converts and stores a page of them, so that old layouts can be retired.
 */
import { shorten } from "@mycnet/protocols/text";
import { decodeRecord, recordRow, sessionOfRow, viewRecord } from "@mycnet/protocols/sessions";
import { MycnetError, textOf } from "../../../../core/mod.ts";
import { emptyCounts } from "../../../shared/views/migration_views.ts";
import type { SessionPrimary } from "../primary/session_runner.ts";
import { refusalOf } from "../primary/state_writer.ts";
import type { ShardHandlers } from "../../shards/primary/feature.ts";
import {
  busy,
  checkServing,
  lockKey,
  lockWaitMs,
  untilCurrent,
} from "../../shards/primary/primary.ts";
import { recordsAfter } from "../../shards/records/reads.ts";
import { rowPrefix } from "../../shards/rows/row_keys.ts";
import { isSameSchema } from "./history.ts";
import { schemaOf } from "./host_schemas.ts";
import type { MigrationRequests } from "./requests.ts";
import { upToDateState } from "./validation.ts";

const page = { prefix: "", limit: 128, maxBytes: 512 * 1024 };
const maxReasonLength = 500;

/** The result of migrating one session. */
interface Outcome {
  readonly key: string;
  /** The version in which it is stored now. */
  readonly stateVersion: number;
  /** The converted state, or undefined if the stored one is up to date. */
  readonly state?: Uint8Array | undefined;
  readonly failure?: string;
}

/** The request of `mycnet sessions migrate`. */
export const shardMigration: ShardHandlers<SessionPrimary, MigrationRequests> = {
  async migrate(primary, { after, schema, dryRun }) {
    const { type, term } = primary;
    if (!isSameSchema(schema, schemaOf(type))) {
      throw new MycnetError("conflict", `the schema of "${type.name}" has changed meanwhile`, {
        remedy: "Finish the deploy, and run the migration again.",
      });
    }
    if (after === "") await untilCurrent(primary);
    await term.copy.prefetchRange(rowPrefix(after), page.limit);
    checkServing(primary);
    if (!dryRun) term.growth.checkRoom();
    const { rows, hasMore } = recordsAfter(term.copy, { ...page, after });
    const outcomes = await Promise.all(rows.map(async (row) => {
      const key = sessionOfRow(row.key)!;
      if (dryRun) return await convert(primary, key, row.value);
      if (type.isOlder(viewRecord(row.value))) return await convertAndStore(primary, key);
      // A state of the current version seldom changes, so it is first converted without a lock.
      const outcome = await convert(primary, key, row.value);
      return outcome.state === undefined ? outcome : await convertAndStore(primary, key);
    }));
    const counts = countsOf(outcomes.filter((it) => it !== undefined));
    const next = hasMore ? sessionOfRow(rows.at(-1)!.key) : undefined;
    return await term.answer({ ...counts, next });
  },
};

function countsOf(outcomes: readonly Outcome[]) {
  const counts = emptyCounts();
  for (const { key, stateVersion, state, failure } of outcomes) {
    counts.sessions++;
    counts.versions[stateVersion] = (counts.versions[stateVersion] ?? 0) + 1;
    if (state !== undefined) counts.migrated++;
    if (failure !== undefined) counts.failures.push({ key, reason: failure });
  }
  return { ...counts, failed: counts.failures.length };
}

/** Computes a session's new state, and stores nothing. */
async function convert({ type }: SessionPrimary, key: string, row: Uint8Array): Promise<Outcome> {
  const { stateVersion, state: stored } = decodeRecord(row);
  try {
    const state = await upToDateState(type, { key, stateVersion, state: stored });
    return { key, stateVersion, state: state === stored ? undefined : state };
  } catch (error) {
    return { key, stateVersion, failure: shorten(textOf(error), maxReasonLength) };
  }
}

/** Converts and stores a session under its lock. Returns undefined if it has been deleted. */
async function convertAndStore(primary: SessionPrimary, key: string): Promise<Outcome | undefined> {
  const { type, term, runner } = primary;
  await term.copy.untilRoom(recordRow(key));
  using lock = await lockKey(primary, key).catch(() => undefined);
  checkServing(primary);
  const row = term.peek(recordRow(key));
  if (row === undefined) return undefined;
  if (lock === undefined) {
    return { key, stateVersion: viewRecord(row).stateVersion, failure: busy("it").message };
  }
  const outcome = await convert(primary, key, row);
  const { state } = outcome;
  if (state === undefined) return outcome;
  const before = decodeRecord(row);
  const after = { stateVersion: type.stateVersion, state };
  // The new state may have other unique values. Their claims are held until it is written.
  using claims = new DisposableStack();
  try {
    const call = { deadline: () => lockWaitMs };
    claims.use(await runner.calls.admission.admitMigrated?.({ key, before, after, call }));
  } catch (error) {
    return { key, stateVersion: before.stateVersion, failure: refusalOf(error) };
  }
  return await term.whenLogHasRoom(() => {
    checkServing(primary);
    // Timers and expiry may have changed the record despite the lock, so it is read again.
    const latest = term.peek(recordRow(key));
    if (latest === undefined) return undefined;
    const { stateVersion } = type;
    term.write([type.write(key, { ...decodeRecord(latest), stateVersion, state })]);
    return { ...outcome, stateVersion };
  });
}
