/** Refuses Raft files that a newer release wrote or that need another key, before a member opens them. */
import { crc32 } from "node:zlib";
import { codecLimits } from "@mycnet/protocols/codec";
import { snapshotVersion } from "@mycnet/protocols/coordination";
import type { Store } from "../../../../core/mod.ts";
import { checkFormat, isFormatTooNew } from "../../../shared/storage/formats.ts";
import { checkGroupFormat, decodeGroup } from "../../../shared/journal/group.ts";
import { recordLabel } from "../../../shared/journal/reencode.ts";
import {
  isEncrypted,
  isKeyMissing,
  type RecordCipher,
} from "../../../shared/storage/record_cipher.ts";
import { frameBytes, SnapshotFiles } from "./snapshot_files.ts";

/** Where the first record of a journal segment starts. */
const firstRecordAt = 36;
/** Enough for the start of that record. */
const head = { offset: 0, length: 64 };

/**
 * Checks the start of every journal segment and snapshot.
 * @throws `format_too_new`, `state_key_missing`. Other failures are left to the member, which retries.
 */
export async function checkRaftFormats(store: Store, cipher: RecordCipher): Promise<void> {
  try {
    for (const name of await store.list()) {
      const kind = /^raft-\d{8}\.(journal|snapshot)$/.exec(name)?.[1];
      if (kind === "journal") await checkSegment(store, name, cipher);
      if (kind === "snapshot") await checkSnapshot(store, name, cipher);
    }
  } catch (error) {
    if (isFormatTooNew(error) || isKeyMissing(error)) throw error;
  }
}

async function checkSegment(store: Store, name: string, cipher: RecordCipher): Promise<void> {
  const start = await store.read(name, head);
  if (start === undefined) return;
  checkGroupFormat(store.locate(name), start);
  if (!isEncrypted(start.subarray(firstRecordAt))) return;
  // Only a group with a valid checksum counts: a torn one may end in any key id.
  const bytes = (await store.read(name))!;
  const group = decodeGroup(bytes, new DataView(bytes.buffer, bytes.byteOffset), 0);
  if (group?.records) cipher.decode(recordLabel, group.records[0], store.locate(name));
}

async function checkSnapshot(store: Store, name: string, cipher: RecordCipher): Promise<void> {
  // An unfinished file may not decrypt. The member knows which file counts, and reports on that one.
  const files = new SnapshotFiles(store, cipher);
  const frame = await files.read(name, { offset: 0, length: frameBytes }).catch(() => undefined);
  if (frame?.length !== frameBytes) return;
  const view = new DataView(frame.buffer, frame.byteOffset);
  const length = Math.min(view.getUint32(0), codecLimits.bytes);
  const part = await files.read(name, { offset: frameBytes, length }).catch(() => undefined);
  // Without a valid checksum, the version may be a flipped bit.
  if (part === undefined || crc32(part) !== view.getUint32(4)) return;
  checkFormat("snapshot", store.locate(name), snapshotVersion(part));
}
