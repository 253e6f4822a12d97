/**
 * Converts the separate journal that each log had in releases 3 and 4, before the log opens.
 *
 * 1. The old journal's writes are stored as the log's parked file (../parked.ts), from which the
 *    log later joins the shared journal.
 * 2. The marker (../files.ts) is written. This is the commit point.
 * 3. The old segments are removed.
 *
 * A crash or a full disk before the marker repeats the conversion, and after it only the removal.
 * Releases 5 to 7 use the same commit point, so a conversion that they began is simply redone.
 */
import { type CopyWrite, copyWriteBytes, decodeCopyWrites } from "@mycnet/protocols/replication";
import { codeOf, type Host, MycnetError, type Store, textOf } from "../../../../../core/mod.ts";
import { Journal } from "../../../../shared/journal/journal.ts";
import { megabytes } from "../../../../shared/storage/disk_reserve.ts";
import { checkFormat } from "../../../../shared/storage/formats.ts";
import { RecordCipher } from "../../../../shared/storage/record_cipher.ts";
import { keepDamagedJournal, markerFile, segmentPattern, writeMarker } from "../files.ts";
import type { StoredLog } from "../parked.ts";
import type { SharedJournal } from "../shared_journal.ts";

/** The dependencies of {@linkcode convertOwnJournal}. */
export interface ConversionDependencies {
  readonly host: Host;
  readonly store: Store;
  readonly shared: SharedJournal;
}

/**
 * Converts a log's own journal, if it has one. After a failure, call it again.
 * @param name see `journalName`.
 * @throws `unavailable` while the disk is full; `state_key_missing`, `format_too_new`.
 */
export async function convertOwnJournal(
  dependencies: ConversionDependencies,
  name: string,
): Promise<void> {
  const { store, shared } = dependencies;
  const files = await store.list();
  const pattern = segmentPattern(name);
  const segments = files.filter((it) => pattern.test(it));
  const others = [`${name}.last`, `${name}.lock`];
  if (segments.length === 0 && !others.some((it) => files.includes(it))) return;
  if (segments.length > 0) {
    await using _use = shared.use();
    if (!files.includes(markerFile(name))) await parkOwnJournal(dependencies, name);
    const isDamaged = (await shared.read(name))?.damage !== undefined;
    if (isDamaged) await keepDamagedJournal(store, name);
  }
  for (const file of [...segments, ...others]) await store.remove(file);
}

async function parkOwnJournal(
  { host, store, shared }: ConversionDependencies,
  name: string,
): Promise<void> {
  const log = await readOwnJournal(host, store, name);
  try {
    await shared.replace(name, log);
    await writeMarker(store, name);
  } catch (cause) {
    if (codeOf(cause) !== "unavailable") throw cause;
    const bytes = log.writes.reduce((sum, it) => sum + copyWriteBytes(it), 1);
    const message = `the conversion of its journal needs ${megabytes(bytes)} of free disk space, ` +
      `and has failed: ${textOf(cause)}`;
    const remedy = "Free disk space. The conversion then goes on by itself.";
    throw new MycnetError("unavailable", message, { cause, remedy });
  }
}

/** Reads the writes up to any damage. A journal has only those since its last few checkpoints. */
async function readOwnJournal(host: Host, store: Store, name: string): Promise<StoredLog> {
  const place = store.locate(`${name}-*.journal`);
  const writes: CopyWrite[] = [];
  try {
    await using _journal = await Journal.open(store, host, {
      name,
      cipher: RecordCipher.of(host),
      checksTail: true,
      remedy: "The node copies its shards from the other hosts.",
      replay(record) {
        checkFormat("shard journal", place, record[0]);
        for (const write of decodeCopyWrites(record)) writes.push(write);
      },
      summary: () => new Uint8Array(), // Nothing is appended.
    });
    return { writes };
  } catch (damage) {
    if (codeOf(damage) !== "corrupted") throw damage;
    return { writes, damage };
  }
}
