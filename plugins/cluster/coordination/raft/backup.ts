/**
 * The file format of a coordination backup.
 *
 * A file holds the parts of a snapshot, each preceded by its length and its CRC-32 (4 bytes each,
 * big-endian). It ends with eight zero bytes, so that truncation is detected.
 *
 * With a state key each part is encrypted, and an encrypted empty part follows the last. Each is
 * authenticated with the end of the one before it, so parts cannot be dropped, reordered or
 * exchanged.
 */
import {
  type CoordinationSnapshot,
  SnapshotReader,
  snapshotVersion,
} from "@mycnet/protocols/coordination";
import { crc32 } from "node:zlib";
import { MycnetError, textOf } from "../../../../core/mod.ts";
import { checkFormat } from "../../../shared/storage/formats.ts";
import {
  cipherOverhead,
  isEncrypted,
  type RecordCipher,
} from "../../../shared/storage/record_cipher.ts";
import { frameBytes, framePart } from "./snapshot_files.ts";
import { joinBytes } from "@mycnet/protocols/bytes";

/** An upper bound on the size of a valid part. */
const maxPartBytes = 16 * 1024 * 1024;

function labelAfter(previous: Uint8Array = new Uint8Array()): string {
  return `backup part after ${Uint8Array.from(previous.subarray(-cipherOverhead)).toHex()}`;
}

function* encrypted(parts: Iterable<Uint8Array>, cipher: RecordCipher): Generator<Uint8Array> {
  let previous: Uint8Array | undefined;
  for (const part of parts) yield previous = cipher.encode(labelAfter(previous), part);
  yield cipher.encode(labelAfter(previous), new Uint8Array());
}

/** Encodes the parts of a snapshot as a backup file. */
export function* packParts(
  parts: Iterable<Uint8Array>,
  cipher?: RecordCipher,
): Generator<Uint8Array<ArrayBuffer>, void, undefined> {
  for (const part of cipher?.encrypts ? encrypted(parts, cipher) : parts) {
    yield framePart(part);
  }
  yield new Uint8Array(frameBytes);
}

/**
 * Decodes a backup file, plain or encrypted.
 * @throws `corrupted` if the file is damaged or not a backup; `format_too_new`;
 * `state_key_missing`.
 */
export async function unpackParts(
  file: AsyncIterable<Uint8Array>,
  cipher: RecordCipher,
): Promise<CoordinationSnapshot> {
  const reader = new SnapshotReader();
  let rest = new Uint8Array();
  let isWhole = false;
  let previous: Uint8Array | undefined;
  /** An encrypted file has started, and its empty part has not come yet. */
  let expectsMore = false;
  for await (const chunk of file) {
    rest = joinBytes([rest, chunk]);
    while (rest.length >= frameBytes && !isWhole) {
      const view = new DataView(rest.buffer, rest.byteOffset);
      const [length, sum] = [view.getUint32(0), view.getUint32(4)];
      if (length > maxPartBytes) throw damaged("a block is too long");
      if (rest.length < frameBytes + length) break;
      const part = rest.subarray(frameBytes, frameBytes + length);
      rest = rest.subarray(frameBytes + length);
      isWhole = length === 0;
      if (isWhole) break;
      if (crc32(part) !== sum) throw damaged("a block has a checksum mismatch");
      if (previous !== undefined && isEncrypted(part) !== isEncrypted(previous)) {
        throw damaged("it mixes plaintext and encrypted blocks");
      }
      const plain = cipher.decode(labelAfter(previous), part, "the backup");
      if (previous === undefined) checkFormat("snapshot", "the backup", snapshotVersion(plain));
      previous = part;
      expectsMore = isEncrypted(part) && plain.length > 0;
      if (plain.length > 0) add(reader, plain);
    }
  }
  if (!isWhole || expectsMore) throw damaged("it is truncated");
  return reader.end();
}

function add(reader: SnapshotReader, part: Uint8Array): void {
  try {
    reader.add(part);
  } catch (error) {
    throw damaged(textOf(error));
  }
}

function damaged(why: string): MycnetError {
  return new MycnetError("corrupted", `not a complete coordination backup: ${why}`, {
    remedy: "Use a complete file written by `mycnet coordination backup`. A file from " +
      "`mycnet backup` is restored by `mycnet restore`.",
  });
}
