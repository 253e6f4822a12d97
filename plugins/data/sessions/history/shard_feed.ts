/**
 * Serves the change feed on a shard's primary.
 *
 * `readChanges` is a long poll. It acknowledges the consumer's previous page, and returns the next.
 * A new consumer also needs a listing of all existing sessions, whose pages are interleaved with
 * the changes. A session's current state is sent only once the page has reached the last change, so
 * that no older state of that session can follow it.
 *
 * A page can carry sessions in three ways: `records` continue the listing, `current` are the keys
 * that are retried or redelivered, and `ahead` are retried keys of a consumer that is blocked at
 * its next change. Only those go before the changes.
 */
import { recordRow, sessionOfRow } from "@mycnet/protocols/sessions";
import { z } from "zod";
import { MycnetError, onAbort } from "../../../../core/mod.ts";
import { checkServing } from "../../shards/primary/primary.ts";
import { recordsAfter } from "../../shards/records/reads.ts";
import { rowPrefix } from "../../shards/rows/row_keys.ts";
import { takeStep } from "../../shards/term/scan.ts";
import { type CurrentSession, maxReasonLength, maxSetAside } from "./consumer_requests.ts";
import type { HistoryHandlers, HistoryPrimary } from "./history_primary.ts";
import { type FeedCursor, type FeedPage, pageRows } from "./requests.ts";
import { changeRow } from "./rows.ts";

const maxPageBytes = 1024 * 1024;
/** How long a read waits for a change, in ms. */
const pollMs = 10_000;
/** The answer to a read whose consumer cannot continue its listing. */
const mustRestart = null;

const keySchema = z.lazy(() => z.string().max(512));
/**
 * Any node that may read sessions can send claims and progress. They are stored, so they are
 * bounded.
 */
const claimSchema = z.lazy(() =>
  z.object({
    name: z.string().regex(/^[\w.-]{1,80}$/),
    node: z.string().max(255),
    epoch: z.int(),
    listing: z.string().max(64).optional(),
  })
);
const progressSchema = z.lazy(() =>
  claimSchema.unwrap().required().extend({
    cursor: z.object({ position: z.int().min(0), listedKey: keySchema.optional() }),
    report: z.tuple([z.number(), z.int()]).optional(),
    handled: z.int().min(0),
    isListed: z.boolean(),
    failure: z.string().max(500).optional(),
    setAside: z.array(z.object({ key: keySchema, reason: z.string().max(maxReasonLength) }))
      .max(maxSetAside).optional(),
    batchChanges: z.int().min(1).optional(),
    losses: z.int().min(1).optional(),
    announcementLosses: z.int().min(1).optional(),
    suspectKey: keySchema.optional(),
    unparked: z.string().max(64).optional(),
    redelivered: z.string().max(64).optional(),
  })
);
const retrySchema = z.lazy(() =>
  z.object({
    retry: z.array(keySchema).max(maxSetAside).default([]),
    retriesFirst: z.boolean().default(false),
    waitMs: z.number().min(0).default(pollMs),
  })
);
/** A page has about `pageRows` each of changes, listed sessions and current ones. */
const redeliverySchema = z.lazy(() =>
  z.object({ name: z.string(), epoch: z.int(), keys: z.array(keySchema).max(4 * pageRows) })
);

/** The requests of operators. */
export const shardFeedRepairs: HistoryHandlers<"setAside" | "retryConsumer"> = {
  setAside({ term, consumers }, { name, key }) {
    consumers.setAside(name, keySchema.parse(key));
    return term.answer(undefined);
  },

  retryConsumer: ({ term, consumers }, { name }) => term.answer(consumers.retry(name)),
};

/** The requests of consumers. */
export const shardFeed: HistoryHandlers<
  "claimConsumer" | "acknowledge" | "readChanges" | "redeliver" | "keysSetAside"
> = {
  claimConsumer(primary, input) {
    const { term, history, consumers } = primary;
    const { listing, ...claim } = claimSchema.parse(input);
    checkFollowable(primary);
    history.checkKept();
    return term.answer(
      listing === undefined ? consumers.claim(claim) : consumers.start(claim, listing),
    );
  },

  acknowledge({ term, consumers }, input) {
    const canContinue = consumers.advance(progressSchema.parse(input));
    // A gap of 0 stores the progress at once.
    if (canContinue) consumers.flush(input.name, 0);
    return term.answer(canContinue);
  },

  redeliver({ term, consumers }, input) {
    const { name, epoch, keys } = redeliverySchema.parse(input);
    consumers.redeliver(name, epoch, keys);
    return term.answer(undefined);
  },

  keysSetAside: ({ term, consumers }, { name }) => term.answer(consumers.keysSetAside(name)),

  async readChanges(primary, input) {
    const { term, history, consumers } = primary;
    const progress = progressSchema.parse(input);
    const { name, cursor } = progress;
    const { waitMs, ...retries } = retrySchema.parse(input);
    // A new primary may have applied changes that it has yet to commit.
    await history.firstConfirmation();
    checkFollowable(primary);
    const canContinue = consumers.advance(progress);
    if (!canContinue) return await term.answer(mustRestart);
    // Only a primary that has missed its replacement can be behind a consumer.
    if (cursor.position > history.committed) throw term.notOwner(false);
    try {
      consumers.flush(name);
    } catch {
      // A shard that takes no changes can still be read. The next request stores the progress.
    }
    const hasTask = (): boolean => retries.retry.length > 0 || hasStoredTask(primary, name);
    await untilReadable(primary, cursor, Math.min(waitMs, pollMs), hasTask);
    checkFollowable(primary);
    if (!consumers.canContinue(progress)) return await term.answer(mustRestart);
    // No schema checks `maxBytes`, so it may be missing or NaN.
    const maxBytes = Math.min(maxPageBytes, input.maxBytes || 0);
    return pageWithTasks(primary, progress, retries, maxBytes);
  },
};

/** True if an operator or a former run of a consumer has left it something to do. */
function hasStoredTask({ consumers }: HistoryPrimary, name: string): boolean {
  const { redeliveries = [], toSetAside, toUnpark } = consumers.tasksOf(name);
  return redeliveries.length > 0 || toSetAside !== undefined || toUnpark !== undefined;
}

/** Returns the next page, with the operators' requests and the sessions to deliver again. */
function pageWithTasks(
  primary: HistoryPrimary,
  { name, cursor }: { readonly name: string; readonly cursor: FeedCursor },
  { retry, retriesFirst }: { readonly retry: readonly string[]; readonly retriesFirst: boolean },
  maxBytes: number,
): FeedPage {
  const { history, consumers } = primary;
  const { redeliveries = [], toSetAside, toUnpark } = consumers.tasksOf(name);
  const page = { ...pageAfter(primary, cursor, maxBytes), toSetAside, toUnpark };
  const retried = retry.map((key) => ({ key }));
  if (retriesFirst && retried.length > 0) {
    const sessions = withRecords(primary, retried, maxBytes);
    return { ...page, ahead: { position: history.committed, sessions } };
  }
  // Current states wait for the last change, so that no older state follows them.
  if (page.cursor.position < history.committed) return page;
  const redelivered = redeliveries.map(({ id, key }) => ({ key, redelivery: id }));
  return { ...page, current: withRecords(primary, [...redelivered, ...retried], maxBytes) };
}

/** @throws `unavailable` as `checkServing`, and after a restore with `paused`. */
function checkFollowable(primary: HistoryPrimary): void {
  checkServing(primary);
  if (!primary.term.restore.isPaused) return;
  const message = `a restore has paused the consumers of "${primary.type.name}"`;
  throw new MycnetError("unavailable", message, { remedy: "Run `mycnet restore --unpause`." });
}

/** Reads as many of the wanted sessions as fit a page. */
function withRecords(
  { term }: HistoryPrimary,
  wanted: readonly CurrentSession[],
  maxBytes: number,
): CurrentSession[] {
  const sessions = wanted.values()
    .map((it) => ({ ...it, record: term.copy.peek(recordRow(it.key)) }));
  return takeStep(sessions, { rows: pageRows, bytes: maxBytes }, (it) => it.record?.length ?? 0)
    .items;
}

/**
 * Prefetches the next page if there is one. Otherwise it waits for a change, a task or `waitMs`.
 */
async function untilReadable(
  { type, term, history }: HistoryPrimary,
  { position, listedKey }: FeedCursor,
  waitMs: number,
  hasTask: () => boolean,
): Promise<void> {
  if (listedKey !== undefined) return await term.copy.prefetchRange(rowPrefix(listedKey), pageRows);
  if (history.committed > position) {
    return await term.copy.prefetchRange(changeRow(position), pageRows);
  }
  const ended = new AbortController();
  using _timer = type.host.after(waitMs, () => ended.abort(), waitMs / 10);
  using _term = onAbort(term.primary.signal, () => ended.abort());
  const isReadable = (): boolean => history.committed > position || hasTask();
  await history.commits.until(isReadable, ended.signal).catch(() => {});
}

/**
 * Returns the next changes. If they reach the last one, it adds the next sessions of the listing.
 */
function pageAfter(
  { term, history }: HistoryPrimary,
  cursor: FeedCursor,
  maxBytes: number,
): FeedPage {
  const changes = history.changesAfter(cursor.position, pageRows, maxBytes);
  const [position = history.committed] = changes.at(-1) ?? [];
  const { listedKey: after } = cursor;
  if (after === undefined || position < history.committed) {
    return { changes, records: [], cursor: { ...cursor, position } };
  }
  const { rows, hasMore } = recordsAfter(term.copy, {
    prefix: "",
    after,
    limit: pageRows,
    maxBytes,
  });
  const records = rows.map((it) => [sessionOfRow(it.key)!, it.value] as const);
  const listedKey = hasMore ? sessionOfRow(rows.at(-1)!.key) : undefined;
  return { changes, records, cursor: { position, listedKey } };
}
