/** Checks that a type can be resharded, and estimates the pause. It changes nothing. */
import { receiptLimits } from "@mycnet/protocols/sessions";
import {
  MycnetError,
  type ReshardOptions,
  type ReshardReport,
  type SessionLayout,
} from "../../../../core/mod.ts";
import { internalTypes } from "../../../shared/shards/internal_types.ts";
import { describeLayout, type LayoutRoutes } from "../../../shared/shards/layout.ts";
import { megabytes } from "../../../shared/storage/disk_reserve.ts";
import { totalOf } from "../requests/listing.ts";
import type { ReshardShards } from "./requests.ts";

/** The terms of the pause's estimate, measured with `bench/reshard.ts`. */
const pauseCosts = { baseMs: 300, shardMs: 12, sessionMs: 0.02, byteMs: 0.00003 };
/**
 * The most bytes that the journal and the write-ahead log hold at a time while shards are loaded.
 */
const transientBytes = 24_000_000;

/** Returns the report of the phase `checked` or `unchanged`. @throws `conflict`, `too_large`. */
export async function checkReshard(
  shards: ReshardShards,
  routes: LayoutRoutes,
  options: ReshardOptions,
): Promise<ReshardReport> {
  const from = { shards: shards.count, partitioned: shards.isPartitioned };
  const to = {
    shards: options.shards ?? from.shards,
    partitioned: options.partitioned ?? from.partitioned,
  };
  await checkDefinitions(shards, from);
  if (await shards.ask(0, "hasEngine", null) || internalTypes.has(shards.type)) {
    throw new MycnetError("invalid_argument", `"${shards.type}" is not a session type or a table`, {
      remedy: "Name a type from defineSession or defineTable.",
    });
  }
  const sessions = await totalOf(shards, "sessions");
  const bytes = await totalOf(shards, "bytes");
  const report = { from, to, sessions, bytes, copiedSessions: 0 };
  if (describeLayout(from) === describeLayout(to)) {
    return { ...report, phase: "unchanged", estimatedPauseMs: 0 };
  }
  const facts = await shards.askAll("checkReshardable", null);
  checkHistory(shards.type, facts, options);
  checkReceipts(shards.type, facts.reduce((sum, it) => sum + it.receiptBytes, 0));
  await checkRoom(shards, routes, bytes, to);
  const { baseMs, shardMs, sessionMs, byteMs } = pauseCosts;
  const pauseMs = baseMs + shardMs * (from.shards + to.shards) + sessionMs * sessions +
    byteMs * bytes;
  return { ...report, phase: "checked", estimatedPauseMs: Math.round(pauseMs) };
}

/**
 * Refuses early if a host declares another layout than the stored one. That host does not open its
 * shards, so later requests would only time out.
 */
async function checkDefinitions(shards: ReshardShards, stored: SessionLayout): Promise<void> {
  if (shards.layout !== 0) return; // The hosts of a resharded type follow the stored layout.
  const owners = new Set(shards.all.flatMap((it) => shards.ownerOf(it) ?? []));
  await Promise.all(Array.from(owners, async (node) => {
    // The shards of an owner that is down fail over.
    const facts = await shards.inspect(node).catch(() => undefined);
    const defined = describeLayout(facts?.definedLayout ?? stored);
    if (defined === describeLayout(stored)) return;
    const message = `"${node}" defines "${shards.type}" with ${defined}, and cannot open the ` +
      `stored ${describeLayout(stored)}`;
    throw new MycnetError("conflict", message, {
      remedy: `Deploy the definition with ${describeLayout(stored)} again. ` +
        "Then reshard, and change the definition afterwards.",
    });
  }));
}

/** @throws `conflict` if a history would be lost without consent. */
export function checkHistory(
  type: string,
  shards: readonly { readonly keepsHistory: boolean }[],
  { dropHistory }: ReshardOptions,
): void {
  if (dropHistory || !shards.some((it) => it.keepsHistory)) return;
  throw new MycnetError("conflict", `resharding "${type}" would drop its recorded changes`, {
    remedy: "To accept that, add --drop-history (dropHistory: true). " +
      "A new history starts, and consumers list all sessions again.",
  });
}

/**
 * Each new shard gets the receipts of all old shards, and must still have room for those of new
 * calls.
 * @throws `overloaded`.
 */
export function checkReceipts(type: string, bytes: number): void {
  if (bytes <= receiptLimits.bytes / 4) return;
  const message = `"${type}" holds ${megabytes(bytes)} of results that callers may still ask for`;
  throw new MycnetError("overloaded", message, {
    remedy: "Try again later: each is dropped about 10 s after its call's timeout.",
  });
}

/**
 * @throws `too_large` unless each host can store its share of the new shards beside the old ones.
 */
async function checkRoom(
  shards: ReshardShards,
  routes: LayoutRoutes,
  bytes: number,
  to: SessionLayout,
): Promise<void> {
  const copies = shards.all.map((it) => routes.copiesOf(it));
  const hosts = new Set(copies.flat());
  const perShard = Math.max(...copies.map((it) => it.length));
  const ownShards = Math.min(to.shards, Math.ceil(to.shards * perShard / hosts.size));
  const ownBytes = bytes * ownShards / to.shards;
  await Promise.all(Array.from(hosts, async (node) => {
    const { freeBytes, reserveBytes = 0 } = await shards.inspect(node);
    // Beside its share, a host needs its reserve, or room for the logs that the load passes
    // through.
    const neededBytes = ownBytes + Math.max(reserveBytes, Math.min(2 * ownBytes, transientBytes));
    if (!routes.isDurable || freeBytes === undefined || neededBytes <= freeBytes) return;
    const message = `the new shards of "${shards.type}" do not fit on "${node}": it needs about ` +
      `${megabytes(neededBytes)}, and has ${megabytes(freeBytes)} free`;
    throw new MycnetError("too_large", message, { remedy: "Make room there, or add hosts." });
  }));
}
