/**
 * The backup file, which plugins/shared/storage/README.md specifies. Integers are big-endian.
 *
 *     file  = "MYCNETBK" version:u8 encrypted:u8 id:16 frame*
 *     frame = kind:u8 length:u32 sessions:u32 payload crc:u32
 *
 * Each CRC-32 covers the file so far without the earlier CRCs, so no frame can be dropped or moved.
 * The frames can be checked without the key. A saved memory region has the same frames.
 */
import { crc32 } from "node:zlib";
import { joinBytes, sameBytes } from "@mycnet/protocols/bytes";
import { codeOf, type Host, MycnetError, partsOf, type Sealer, textOf } from "../../../core/mod.ts";
import { checkFormat, type Format, formatVersions } from "../storage/formats.ts";
import { keyMissing, openerFor, sealerFor } from "../storage/sealing.ts";
import { type Block, type PackedBlock, unpackBlock } from "./blocks.ts";
import { isBlock } from "./validation.ts";

/** A type of file that is made of these frames. */
export interface FileType {
  /** The first eight bytes. */
  readonly magic: Uint8Array;
  readonly format: Format;
  /** What messages call such a file. */
  readonly noun: string;
  /** The command that writes it. */
  readonly command: string;
  /** The advice for a user who has passed a similar type of file. */
  readonly hint: string;
}

/** The first bytes of every backup. */
export const magic: Uint8Array = new TextEncoder().encode("MYCNETBK");
/** The backup of a cluster. */
export const backupFile: FileType = {
  magic,
  format: "cluster backup",
  noun: "backup",
  command: "mycnet backup",
  hint: "A file from `mycnet coordination backup` is restored by `mycnet coordination restore`.",
};
const idBytes = 16;
/** The size of the fields before the first frame. */
const startBytes = 26;
/** The size of a frame's fields before its payload. */
const headBytes = 9;
const crcBytes = 4;
/** The positions of fields in a frame. */
const lengthOffset = 1;
const sessionsOffset = 5;
const maxPayloadBytes = 16 * 1024 * 1024;
/** A `failure` ends a stream whose backup has failed, and holds the error as JSON. */
const kinds = { block: 1, end: 2, failure: 3 } as const;
const purpose = "backups";
const nothing = new Uint8Array();

/** True if the first bytes of a file say that it is encrypted. */
export function isEncryptedFile(start: Uint8Array): boolean {
  return start[magic.length + 1] !== 0;
}

/** Returns the parts of a file, in the order of the calls. */
export class BackupWriter {
  /** The first bytes of the file. */
  readonly start: Uint8Array;
  readonly #sealer: ReturnType<typeof sealerFor>;
  #crc: number;
  #frames = 0;

  constructor(host: Pick<Host, "randomBytes">, type: FileType = backupFile) {
    this.#sealer = sealerFor(purpose, host);
    const flags = Uint8Array.of(formatVersions[type.format], this.#sealer ? 1 : 0);
    this.start = joinBytes([type.magic, flags, host.randomBytes(idBytes)]);
    this.#crc = crc32(this.start);
  }

  block({ bytes, sessions }: PackedBlock): Uint8Array {
    return this.#frame(kinds.block, sessions, this.#seal(kinds.block, bytes));
  }

  end(): Uint8Array {
    return this.#frame(kinds.end, 0, this.#seal(kinds.end, nothing));
  }

  failure(error: unknown): Uint8Array {
    const { remedy } = partsOf(error, "remedy");
    const json = JSON.stringify({ code: codeOf(error), message: textOf(error), remedy });
    return this.#frame(kinds.failure, 0, new TextEncoder().encode(json));
  }

  #seal(kind: number, plain: Uint8Array): Uint8Array {
    if (this.#sealer === undefined) return plain;
    const label = labelOf(this.start, this.#frames, kind);
    this.#frames++;
    return this.#sealer.seal(label, plain);
  }

  #frame(kind: number, sessions: number, payload: Uint8Array): Uint8Array {
    const frame = new Uint8Array(headBytes + payload.length + crcBytes);
    const view = new DataView(frame.buffer);
    frame[0] = kind;
    view.setUint32(lengthOffset, payload.length);
    view.setUint32(sessionsOffset, sessions);
    frame.set(payload, headBytes);
    this.#crc = crc32(frame.subarray(0, -crcBytes), this.#crc);
    view.setUint32(frame.length - crcBytes, this.#crc);
    return frame;
  }
}

/** The start of a file, or a frame whose checksum is right. */
export interface FilePart {
  readonly bytes: Uint8Array;
  readonly sessions: number;
}

/**
 * Yields a file in checked parts. It ends without an error only if the file is whole.
 * @param name the file's name, for errors.
 * @throws `corrupted`; `format_too_new`; the error that has ended the backup.
 */
export async function* readParts(
  chunks: AsyncIterable<Uint8Array> | Iterable<Uint8Array>,
  name: string,
  type: FileType = backupFile,
): AsyncGenerator<FilePart> {
  const parser = new PartParser(name, type);
  for await (const chunk of chunks) {
    for (const part of parser.push(chunk)) yield part;
  }
  parser.finish();
}

/** Cuts a stream of chunks into parts, and checks each of them. */
class PartParser {
  readonly #name: string;
  readonly #type: FileType;
  /** The bytes after the last whole part. They are joined only once there are enough. */
  #pending: Uint8Array[] = [];
  #pendingBytes = 0;
  /** The number of pending bytes that the next decision needs. */
  #neededBytes = startBytes;
  /** The position of the next part in the file. */
  #offset = 0;
  #crc = 0;
  #hasEnded = false;

  constructor(name: string, type: FileType) {
    this.#type = type;
    this.#name = name;
  }

  /** Yields the parts that a chunk completes. */
  *push(chunk: Uint8Array): Generator<FilePart> {
    this.#pending.push(chunk);
    this.#pendingBytes += chunk.length;
    if (this.#pendingBytes < this.#neededBytes) return;
    let rest: Uint8Array = joinBytes(this.#pending);
    while (rest.length >= this.#neededBytes) {
      const length = this.#lengthOfPart(rest);
      if (rest.length < length) {
        this.#neededBytes = length;
        break;
      }
      const bytes = rest.subarray(0, length);
      yield this.#offset === 0 ? this.#readStart(bytes) : this.#readFrame(bytes);
      this.#offset += length;
      rest = rest.subarray(length);
      // After the end, a single further byte is an error.
      this.#neededBytes = this.#hasEnded ? 1 : headBytes;
    }
    this.#pending = [rest];
    this.#pendingBytes = rest.length;
  }

  /** @throws unless the file was whole. */
  finish(): void {
    if (this.#hasEnded) return;
    // A short file of another kind is not a truncated backup.
    if (this.#offset === 0 && this.#pendingBytes > 0) {
      checkStart(joinBytes(this.#pending), this.#name, this.#type);
    }
    throw damaged(
      this.#type,
      this.#name,
      `it is truncated after ${this.#offset + this.#pendingBytes} bytes`,
    );
  }

  /** Returns the length of the part with which `bytes` begin. */
  #lengthOfPart(bytes: Uint8Array): number {
    const offset = this.#offset;
    if (this.#hasEnded) {
      throw damaged(this.#type, this.#name, `it has data after its end at byte ${offset}`);
    }
    if (offset === 0) return startBytes;
    const length = headBytes + viewOf(bytes).getUint32(lengthOffset) + crcBytes;
    if (length > maxPayloadBytes) {
      throw damaged(this.#type, this.#name, `the frame at byte ${offset} is too long`);
    }
    return length;
  }

  #readStart(bytes: Uint8Array): FilePart {
    checkStart(bytes, this.#name, this.#type);
    this.#crc = crc32(bytes);
    return { bytes, sessions: 0 };
  }

  #readFrame(bytes: Uint8Array): FilePart {
    const view = viewOf(bytes);
    this.#crc = crc32(bytes.subarray(0, -crcBytes), this.#crc);
    if (this.#crc !== view.getUint32(bytes.length - crcBytes)) {
      throw damaged(
        this.#type,
        this.#name,
        `the frame at byte ${this.#offset} has a wrong checksum`,
      );
    }
    const kind = bytes[0];
    if (kind === kinds.failure) throw failureOf(bytes, this.#type);
    this.#hasEnded = kind === kinds.end;
    return { bytes, sessions: view.getUint32(sessionsOffset) };
  }
}

/** A valid block, with the facts of its file. */
export interface FileBlock {
  readonly block: Block;
  readonly id: string;
  readonly encrypted: boolean;
}

/** The decrypted payload of a frame, with the facts of its file. */
interface FilePayload extends Omit<FileBlock, "block"> {
  readonly payload: Uint8Array;
}

/** Yields the payloads of a file. @throws as {@linkcode readParts}; `state_key_missing`. */
export async function* readPayloads(
  chunks: Parameters<typeof readParts>[0],
  name: string,
  host: Pick<Host, "randomBytes">,
  type: FileType,
): AsyncGenerator<FilePayload> {
  let start: Uint8Array | undefined;
  let opener: Pick<Sealer, "open"> | undefined;
  let frames = 0;
  for await (const { bytes } of readParts(chunks, name, type)) {
    if (start === undefined) {
      start = bytes;
      continue;
    }
    const encrypted = isEncryptedFile(start);
    if (encrypted) {
      opener ??= sealerFor(purpose, host) ?? openerFor(purpose);
      if (opener === undefined) throw keyMissing(name);
    }
    const kind = bytes[0];
    const stored = payloadOf(bytes);
    const payload = opener?.open(labelOf(start, frames, kind), stored, name) ?? stored;
    const isFirst = frames === 0;
    frames++;
    if (kind === kinds.end && !isFirst) continue;
    yield { payload, id: start.slice(-idBytes).toHex(), encrypted };
  }
}

/** Yields the blocks of a backup. @throws as {@linkcode readPayloads}. */
export async function* readBlocks(
  chunks: Parameters<typeof readParts>[0],
  name: string,
  host: Pick<Host, "randomBytes">,
): AsyncGenerator<FileBlock> {
  let blocks = 0;
  let types: readonly string[] = [];
  for await (const { payload, id, encrypted } of readPayloads(chunks, name, host, backupFile)) {
    blocks++;
    const block = tryUnpack(payload);
    if (!isBlock(block) || !isInPlace(block, blocks === 1, types)) {
      throw damaged(backupFile, name, `block ${blocks} is malformed`);
    }
    if (block.kind === "header") types = block.types;
    yield { block, id, encrypted };
  }
}

/** A file has one header, which comes first and lists the types of all its sessions. */
function isInPlace(block: Block, isFirst: boolean, types: readonly string[]): boolean {
  if (isFirst) return block.kind === "header";
  if (block.kind === "sessions") return types.includes(block.type);
  return block.kind !== "header";
}

function viewOf(bytes: Uint8Array): DataView {
  return new DataView(bytes.buffer, bytes.byteOffset, bytes.length);
}

function payloadOf(frame: Uint8Array): Uint8Array {
  return frame.subarray(headBytes, -crcBytes);
}

function tryUnpack(payload: Uint8Array): unknown {
  try {
    return unpackBlock(payload);
  } catch {
    return undefined;
  }
}

function labelOf(start: Uint8Array, frame: number, kind: number): string {
  return `backup ${start.toHex()} ${frame} ${kind}`;
}

function checkStart(bytes: Uint8Array, name: string, type: FileType): void {
  const { magic, command, hint, format } = type;
  if (!sameBytes(bytes.subarray(0, magic.length), magic.subarray(0, bytes.length))) {
    throw new MycnetError("corrupted", `${name} is not a file that \`${command}\` wrote`, {
      remedy: `Pass the file unchanged: not compressed, exported or converted as text. ${hint}`,
    });
  }
  checkFormat(format, name, bytes[magic.length]);
}

function failureOf(frame: Uint8Array, { noun }: FileType): MycnetError {
  const text = new TextDecoder().decode(payloadOf(frame));
  const { code = "internal", message, remedy } = JSON.parse(text);
  return new MycnetError(code, `the ${noun} failed before its end: ${message}`, { remedy });
}

/** Returns the error for a file that is truncated or changed. */
export function damaged({ noun }: FileType, name: string, why: string): MycnetError {
  return new MycnetError("corrupted", `${name} is not a whole ${noun}: ${why}`, {
    remedy: `Copy the file again, or use another ${noun}.`,
  });
}
