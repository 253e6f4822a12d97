/**
 * Freezes the old shards of a resharding, and copies their data into the new ones.
 *
 * A closed shard starts no calls or timers, but finishes its running work. Once that has ended, it
 * is frozen: its rows no longer change, so they can be copied page by page.
 */
import { encode } from "@mycnet/protocols/codec";
import { ReceiptTable, sessionOfRow } from "@mycnet/protocols/sessions";
import { backOff, forEachConcurrently, type Host, MycnetError } from "../../../../core/mod.ts";
import { eachPage } from "../../../shared/shards/paging.ts";
import { concurrentShards } from "../../shards/requests/client.ts";
import { checkReceipts } from "./checks.ts";
import type { FrozenShard, MergedShards, ReshardShards } from "./requests.ts";

/** How long closed shards get to finish their handlers, transactions and deliveries, in ms. */
const drainMs = 10_000;
const drainPauses = { initial: 10, cap: 200, least: 0.5 };
/** The pages in flight, which bound the memory of the node that copies. */
const concurrentPages = 4;

/** The old and the new shards of a resharding. */
export interface Generations {
  readonly host: Host;
  /** The generation number of the new shards, which identifies this resharding. */
  readonly plan: number;
  readonly old: ReshardShards;
  readonly next: ReshardShards;
  readonly signal: AbortSignal;
}

/** Closes the old shards, and waits until nothing changes them. @throws `timeout`. */
export async function freezeAll(generations: Generations): Promise<FrozenShard[]> {
  const { host, plan, old } = generations;
  await old.askAll("closeForPlan", { plan });
  const deadlineMs = host.now() + drainMs;
  // A handler may call any shard, so all shards are drained before the first is frozen.
  await pollOldShards(generations, deadlineMs, async (shard) => {
    return (await old.ask(shard, "drain", { plan })).waitsFor;
  });
  const frozen: FrozenShard[] = [];
  await pollOldShards(generations, deadlineMs, async (shard) => {
    const answer = await old.ask(shard, "freeze", { plan });
    if ("waitsFor" in answer) return answer.waitsFor;
    frozen.push(answer);
  });
  return frozen;
}

/** @param poll returns what a shard still waits for, or undefined once that shard is done. */
function pollOldShards(
  { host, old, signal }: Generations,
  deadlineMs: number,
  poll: (shard: number) => Promise<string | undefined>,
): Promise<void> {
  return forEachConcurrently(old.all, concurrentShards, async (shard) => {
    for (let pauses = 0;; pauses++) {
      const waitsFor = await poll(shard);
      if (waitsFor === undefined) return;
      if (host.now() >= deadlineMs) {
        const message = `shard ${shard} of "${old.type}" has waited ${drainMs / 1000} s for ` +
          waitsFor;
        throw new MycnetError("timeout", message, { remedy: "Try again once that has ended." });
      }
      await backOff(host, drainPauses, pauses, signal);
    }
  });
}

/**
 * Merges what the old shards pass on besides their rows. Each new shard gets every receipt, because
 * a receipt does not name its key, and a retried call without its receipt would run twice.
 */
export function mergeShards(type: string, frozen: readonly FrozenShard[]): MergedShards {
  const receipts = new ReceiptTable();
  for (const chunk of frozen.flatMap((it) => it.receipts)) receipts.load(chunk);
  checkReceipts(type, receipts.bytes);
  const distinct = new Map<string, Map<string, unknown>>();
  for (const [name, value] of frozen.flatMap((it) => Object.entries(it.inheritance))) {
    if (value === undefined) continue;
    distinct.getOrInsert(name, new Map()).set(encode(value).toBase64(), value);
  }
  const left = Array.from(distinct, ([name, values]) => [name, [...values.values()]]);
  return { left: Object.fromEntries(left), receipts: receipts.save() };
}

/**
 * Copies the rows of all keys.
 * @param onCopied gets the number of sessions in each page.
 */
export async function copyRows(
  { plan, old, next }: Generations,
  onCopied: (sessions: number) => void,
): Promise<void> {
  await forEachConcurrently(old.all, concurrentPages, async (source) => {
    const pages = eachPage((after) => old.ask(source, "readRows", { plan, after }));
    for await (const { rows } of pages) {
      const byShard = Map.groupBy(rows, ([row]) => next.shardOf(keyOf(row)));
      await forEachConcurrently(
        byShard,
        concurrentShards,
        ([shard, rows]) => next.ask(shard, "loadRows", { plan, rows }),
      );
      // All rows of a page are of one kind.
      const [firstRow] = rows.at(0) ?? [];
      if (firstRow !== undefined && sessionOfRow(firstRow) !== undefined) onCopied(rows.length);
    }
  });
}

/** The row of a record, an event or a result has the key as its first JSON string. */
function keyOf(row: string): string {
  return sessionOfRow(row) ?? JSON.parse(/"(?:[^"\\]|\\.)*"/.exec(row)![0]);
}
