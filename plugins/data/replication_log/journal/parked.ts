/**
 * The _parked_ file of a log that is not open.
 *
 * Such a log makes no checkpoints, so its writes would keep segments of the shared journal from
 * being deleted. They move to this file instead. It has the journal's encoding, with one group of
 * one record, and is replaced atomically.
 */
import type { CopyWrite } from "@mycnet/protocols/replication";
import { errorFields, type Host, MycnetError, type Store } from "../../../../core/mod.ts";
import { decodeGroup, GroupWriter } from "../../../shared/journal/group.ts";
import { recordLabel } from "../../../shared/journal/reencode.ts";
import { checkFormat } from "../../../shared/storage/formats.ts";
import { RecordCipher } from "../../../shared/storage/record_cipher.ts";
import { configuredKeys } from "../../../shared/storage/sealing.ts";
import { logFileVersion, parkedFile } from "./files.ts";
import { decodeSections, encodeSections } from "./sections.ts";

/** What a node has stored of a log. */
export interface StoredLog {
  readonly writes: readonly CopyWrite[];
  /** Set if later writes may have been lost. */
  readonly damage?: unknown;
}

/** True if a log has a parked file. */
export async function isParked(store: Store, name: string): Promise<boolean> {
  return await store.read(parkedFile(name), { offset: 0, length: 1 }) !== undefined;
}

/** Parks a log. An existing file is kept, since the journal may lack the writes that it holds. */
export async function park(
  host: Host,
  store: Store,
  name: string,
  read: () => StoredLog | Promise<StoredLog>,
): Promise<void> {
  const file = parkedFile(name);
  // An attempt that failed may have left the file, but not durably.
  if (await isParked(store, name)) return await store.sync(file);
  await writeParked(host, store, name, await read());
}

/** Durably creates or replaces a log's parked file. */
export async function writeParked(
  host: Host,
  store: Store,
  name: string,
  log: StoredLog,
): Promise<void> {
  const kind = log.damage === undefined ? "start" : "salvage";
  const sections = [{ kind, name, writes: log.writes } as const];
  const record = encodeSections(logFileVersion, sections);
  const group = new GroupWriter().add(RecordCipher.of(host).encode(recordLabel, record));
  await store.write(parkedFile(name), group.finish(0n, 0));
}

/**
 * Re-encrypts the parked files among `files` with the current state key, as their logs may never be
 * opened again. An unreadable file is skipped, and its log reports the damage when it opens.
 */
export async function reencodeParked(
  host: Host,
  store: Store,
  files: Iterable<string>,
): Promise<void> {
  if (configuredKeys().keys.length === 0) return;
  const cipher = RecordCipher.of(host);
  for (const file of files) {
    if (!file.endsWith(parkedFile(""))) continue;
    const bytes = await store.read(file);
    const stored = bytes && recordIn(bytes);
    if (stored === undefined || cipher.isCurrent(stored)) continue;
    try {
      const record = cipher.encode(recordLabel, cipher.decode(recordLabel, stored, file));
      await store.write(file, new GroupWriter().add(record).finish(0n, 0));
    } catch (error) {
      const fields = { path: store.locate(file), ...errorFields(error) };
      host.log.warn("Could not rewrite the journal of a log for the state key.", fields);
    }
  }
}

function recordIn(file: Uint8Array): Uint8Array | undefined {
  return decodeGroup(file, new DataView(file.buffer, file.byteOffset), 0)?.records?.[0];
}

/** Reads a log, if it is parked. @throws `state_key_missing`, `format_too_new`. */
export async function readParked(
  host: Host,
  store: Store,
  name: string,
): Promise<StoredLog | undefined> {
  const bytes = await store.read(parkedFile(name));
  if (bytes === undefined) return undefined;
  const place = store.locate(parkedFile(name));
  const stored = recordIn(bytes);
  if (stored === undefined) {
    return { writes: [], damage: new MycnetError("corrupted", `${place} is corrupted`) };
  }
  const record = RecordCipher.of(host).decode(recordLabel, stored, place);
  checkFormat("shard journal", place, record[0]);
  const [{ kind, writes }] = decodeSections(record);
  if (kind !== "salvage") return { writes };
  const why = `${place} has only what was readable of a damaged journal`;
  return { writes, damage: new MycnetError("corrupted", why) };
}
