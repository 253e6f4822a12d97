/** Answers the requests of consumers on a shard's primary. */
import { sessionOfRow } from "@mycnet/protocols/sessions";
import { z } from "zod";
import { onAbort } from "../../../../core/mod.ts";
import type { FeedCursor, FeedPage } from "../../../shared/shards/history_requests.ts";
import { checkServing, type ShardHandlers } from "../data/shard_handlers.ts";
import { recordsAfter } from "../data/shard_reads.ts";
import type { Primary } from "../host/hosted_shard.ts";
import { rowPrefix } from "../host/row_keys.ts";
import { changeRow } from "./rows.ts";

const pageRows = 512;
const maxPageBytes = 1024 * 1024;
/** How long a read waits for a change, in ms. */
const pollMs = 10_000;

/** Any reader of sessions may send these, and they are stored. */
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
    cursor: z.object({ position: z.int().min(0), listedKey: z.string().max(512).optional() }),
    handled: z.int().min(0),
    isListed: z.boolean(),
    failure: z.string().max(500).optional(),
  })
);

/** The requests of consumers. */
export const shardFeed: ShardHandlers<"claimConsumer" | "acknowledge" | "readChanges"> = {
  claimConsumer(primary, input) {
    const { term, history, consumers } = primary;
    const { listing, ...claim } = claimSchema.parse(input);
    checkServing(primary);
    history.checkKept();
    return term.answer(
      listing === undefined ? consumers.claim(claim) : consumers.start(claim, listing),
    );
  },

  acknowledge({ term, consumers }, input) {
    const canContinue = consumers.advance(progressSchema.parse(input));
    if (canContinue) consumers.flush(input.name, 0);
    return term.answer(canContinue);
  },

  async readChanges(primary, input) {
    const { term, history, consumers } = primary;
    const progress = progressSchema.parse(input);
    const { cursor } = progress;
    // A new term may have applied changes that it has yet to commit.
    await history.firstConfirmation();
    checkServing(primary);
    if (!consumers.advance(progress)) return await term.answer(null);
    // Only a primary that has missed its replacement can be behind a consumer.
    if (cursor.position > history.committed) throw term.notOwner(false);
    try {
      consumers.flush(progress.name);
    } catch {
      // A shard that takes no changes can still be read. The next request stores the progress.
    }
    await untilReadable(primary, cursor);
    checkServing(primary);
    if (!consumers.canContinue(progress)) return await term.answer(null);
    return pageAfter(primary, cursor, Math.min(maxPageBytes, input.maxBytes || 0));
  },
};

/** Waits for the disk if a page is ready, and otherwise for a change. */
async function untilReadable(
  { type, term, history }: Primary,
  { position, listedKey }: FeedCursor,
): Promise<void> {
  if (listedKey !== undefined) return await term.copy.prefetchRange(rowPrefix(listedKey), pageRows);
  if (history.committed > position) {
    return await term.copy.prefetchRange(changeRow(position), pageRows);
  }
  const ended = new AbortController();
  using _timer = type.host.after(pollMs, () => ended.abort(), pollMs / 10);
  using _term = onAbort(term.primary.signal, () => ended.abort());
  await history.commits.until(() => history.committed > position, ended.signal).catch(() => {});
}

/** Lists sessions only behind the last change, so that no older state follows a listed one. */
function pageAfter({ term, history }: Primary, cursor: FeedCursor, maxBytes: number): FeedPage {
  const changes = history.changesAfter(cursor.position, pageRows, maxBytes);
  const position = changes.at(-1)?.[0] ?? history.committed;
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
  const listedKey = hasMore ? records.at(-1)![0] : undefined;
  return { changes, records, cursor: { position, listedKey } };
}
