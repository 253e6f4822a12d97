/**
 * A receiver's progress in the epochs that a sender has left behind.
 *
 * A sender that starts from an old copy of its disk sends the messages of such an epoch again. With
 * the progress of the latest epoch alone, the receiver would handle them a second time.
 */
import type { SqlDatabase } from "../../../../core/mod.ts";

/** The epochs kept for one sender and lane. Each run of the sender that sends a message has one. */
const maxEpochs = 256;
/** The rows in the table `meta` have this prefix, then the lane's digit, a space and the sender. */
const prefix = "epochs ";

/** An epoch in hexadecimal, and the sequence number to handle next in it. */
type StoredEpoch = readonly [epoch: string, next: number];

/** Returns the sequence number to handle next in an earlier epoch, if that is known. */
export function nextInEarlierEpoch(
  database: SqlDatabase,
  node: string,
  lane: number,
  epoch: bigint,
): number | undefined {
  return readEpochs(database, node, lane).find(([it]) => it === epoch.toString(16))?.[1];
}

/** Keeps the progress in an epoch that another one is about to replace in the table `inbox`. */
export function keepEarlierEpoch(
  database: SqlDatabase,
  node: string,
  lane: number,
  { epoch, next }: { readonly epoch: bigint; readonly next: number },
): void {
  const name = epoch.toString(16);
  const others = readEpochs(database, node, lane).filter(([it]) => it !== name);
  const epochs = [...others, [name, next]].slice(-maxEpochs);
  database.prepare("INSERT OR REPLACE INTO meta VALUES (?, ?)")
    .run(keyOf(node, lane), JSON.stringify(epochs));
}

/** Forgets the senders that the table `inbox` no longer has. */
export function trimEarlierEpochs(database: SqlDatabase): void {
  database.exec(`DELETE FROM meta WHERE key GLOB '${prefix}*'
    AND key NOT IN (SELECT '${prefix}' || lane || ' ' || node FROM inbox)`);
}

function readEpochs(database: SqlDatabase, node: string, lane: number): StoredEpoch[] {
  const row = database.prepare("SELECT value FROM meta WHERE key = ?").get(keyOf(node, lane));
  return row === undefined ? [] : JSON.parse(row.value as string);
}

function keyOf(node: string, lane: number): string {
  return `${prefix}${lane} ${node}`;
}
