/**
 * The envelopes of memberlist's messages (compound, compression, CRC and encryption), and the
 * gossip keyring.
 *
 * A packet is encrypted(crc(compressed(compound(messages)))), with each layer optional. Decrypted
 * content is no more trusted than plaintext: every length is checked, and decompression is bounded.
 * Encryption version 0 pads to 16-byte blocks (PKCS 7) and version 1 does not. Members that speak
 * protocol 1 send version 0.
 */
import { joinBytes, sameBytes } from "../../bytes.ts";
import { crc32 } from "../../crc32.ts";
import { lzwDecode, lzwEncode } from "./lzw.ts";
import { messageType } from "./messages.ts";
import { empty, MsgpackReader, MsgpackWriter, WireError } from "./msgpack.ts";

/** The maximum number of messages in a compound, whose count is one byte. */
export const maxCompound = 255;
/** The bytes that a compound adds once, and again for each message. */
export const compoundOverhead = 2;
/** The bytes that a CRC adds. */
export const crcOverhead = 5;
const nonceBytes = 12;
const tagBytes = 16;
const blockBytes = 16;

/** Returns the most bytes that encryption adds to a packet. */
export function sealOverhead(version: 0 | 1): number {
  return 1 + nonceBytes + tagBytes + (version === 0 ? blockBytes : 0);
}

/** Encrypts under the primary key: version, nonce, ciphertext, tag. */
export function seal(
  keyring: GossipKeyring,
  version: 0 | 1,
  plain: Uint8Array,
  additional: Uint8Array = empty,
): Uint8Array<ArrayBuffer> {
  const sealed = keyring.cipher.seal(
    keyring.primary!,
    version === 0 ? pad(plain) : plain,
    additional,
  );
  const out = new Uint8Array(1 + sealed.length);
  out[0] = version;
  out.set(sealed, 1);
  return out;
}

/** Decrypts under any key; undefined if none fits. */
export function open(
  keyring: GossipKeyring,
  bytes: Uint8Array,
  additional: Uint8Array = empty,
): Uint8Array | undefined {
  const version = bytes[0];
  if (version !== 0 && version !== 1) return undefined;
  if (bytes.length < 1 + nonceBytes + tagBytes) return undefined;
  const sealed = bytes.subarray(1);
  for (const key of keyring.keys) {
    const plain = keyring.cipher.open(key, sealed, additional);
    if (plain !== undefined) return version === 0 ? unpad(plain) : plain;
  }
  return undefined;
}

/**
 * Encrypts a message for a stream: the type, the length, then the output of `seal`. The type and
 * length are authenticated.
 */
export function sealStream(
  keyring: GossipKeyring,
  version: 0 | 1,
  plain: Uint8Array,
): Uint8Array<ArrayBuffer> {
  const padding = version === 0 ? blockBytes - plain.length % blockBytes : 0;
  const length = 1 + nonceBytes + plain.length + padding + tagBytes;
  const head = new MsgpackWriter(5).byte(messageType.encrypted).u32(length).copy();
  return joinBytes([head, seal(keyring, version, plain, head)]);
}

function pad(plain: Uint8Array): Uint8Array {
  const more = blockBytes - plain.length % blockBytes;
  const padded = new Uint8Array(plain.length + more).fill(more);
  padded.set(plain);
  return padded;
}

function unpad(padded: Uint8Array): Uint8Array | undefined {
  const more = padded.at(-1) ?? 0;
  return more < 1 || more > blockBytes || more > padded.length
    ? undefined
    : padded.subarray(0, padded.length - more);
}

/** Wraps a message in a compressed message. */
export function compress(message: Uint8Array): Uint8Array<ArrayBuffer> {
  const packed = lzwEncode(message);
  const writer = new MsgpackWriter(packed.length + 32);
  writer.byte(messageType.compressed).map(2).key("Algo").uint(0).key("Buf").raw(packed);
  return writer.copy();
}

/**
 * Unwraps a compressed message. `reader` must be past its type byte.
 * @throws {WireError} with `incomplete` if more bytes are needed.
 */
export function decompress(reader: MsgpackReader, maxBytes: number): Uint8Array<ArrayBuffer> {
  let algorithm = 0;
  let packed: Uint8Array = empty;
  for (let left = reader.map(); left > 0; left--) {
    reader.raw();
    if (reader.is("Algo")) algorithm = reader.uint();
    else if (reader.is("Buf")) {
      reader.raw();
      packed = reader.bytes.subarray(reader.from, reader.to);
    } else reader.skip();
  }
  if (algorithm !== 0) throw new WireError(`unknown compression ${algorithm}`);
  return lzwDecode(packed, maxBytes);
}

/**
 * Calls `visit` with the range of each message in a compound. `start` is past the type byte.
 * Truncated messages are skipped, as in memberlist.
 * @throws {WireError} if the list of lengths is truncated.
 */
export function eachOfCompound(
  bytes: Uint8Array,
  start: number,
  end: number,
  visit: (start: number, end: number) => void,
): void {
  if (start >= end) throw new WireError("a compound without a count");
  const count = bytes[start]!;
  let at = start + 1 + 2 * count;
  if (at > end) throw new WireError("a compound without its lengths");
  for (let i = 0; i < count; i++) {
    const length = bytes[start + 1 + 2 * i]! << 8 | bytes[start + 2 + 2 * i]!;
    if (at + length > end) return;
    visit(at, at + length);
    at += length;
  }
}

/** Writes messages as a compound: at most {@linkcode maxCompound}, each below 64 KiB. */
export function writeCompound(writer: MsgpackWriter, messages: readonly Uint8Array[]): void {
  writer.byte(messageType.compound).byte(messages.length);
  for (const message of messages) writer.u16(message.length);
  for (const message of messages) writer.put(message);
}

/**
 * Returns true if the packet has a valid CRC, and false if it has none.
 * @throws {WireError} if the CRC is wrong.
 */
export function checkCrc(bytes: Uint8Array): boolean {
  if (bytes[0] !== messageType.crc || bytes.length < crcOverhead) return false;
  const expected = (bytes[1]! << 24 | bytes[2]! << 16 | bytes[3]! << 8 | bytes[4]!) >>> 0;
  if (crc32(bytes, crcOverhead) !== expected) throw new WireError("the checksum does not match");
  return true;
}

// The gossip keyring, and AES-GCM as the driver provides it.
//
// The first key encrypts, and every key is tried for decryption. So keys can be rotated without
// interruption: install the new key everywhere, use it everywhere, then remove the old one.

/** AES-GCM with a nonce of 12 bytes and a tag of 16; the key's length (16, 24 or 32) selects AES-128, -192 or -256. */
export interface GossipCipher {
  /** Encrypts under a fresh random nonce. Returns nonce, ciphertext, tag. */
  seal(key: Uint8Array, plain: Uint8Array, additional: Uint8Array): Uint8Array;
  /** Decrypts the output of `seal`; undefined if the tag does not verify. Must not throw. */
  open(key: Uint8Array, sealed: Uint8Array, additional: Uint8Array): Uint8Array | undefined;
}

/**
 * The maximum number of keys. A packet with an unknown key costs one decryption attempt per key.
 */
export const maxKeys = 16;

/** The keys that a node holds. Empty means that gossip is not encrypted. */
export class GossipKeyring {
  /** The cipher. */
  readonly cipher: GossipCipher;
  #keys: Uint8Array[] = [];

  /**
   * The first key is the primary one.
   * @throws {RangeError} for a key that is not 16, 24 or 32 bytes, or more than {@linkcode maxKeys}.
   */
  constructor(cipher: GossipCipher, keys: readonly Uint8Array[] = []) {
    this.cipher = cipher;
    for (const key of keys) this.add(key);
  }

  /** The keys, primary first. Do not modify them. */
  get keys(): readonly Uint8Array[] {
    return this.#keys;
  }

  /** The key used for encryption; undefined if there is none. */
  get primary(): Uint8Array | undefined {
    return this.#keys[0];
  }

  /**
   * Installs a key after the others. Returns false if it is already installed.
   * @throws {RangeError} if the key is not 16, 24 or 32 bytes, or the keyring has {@linkcode
   * maxKeys} keys.
   */
  add(key: Uint8Array): boolean {
    if (key.length !== 16 && key.length !== 24 && key.length !== 32) {
      throw new RangeError(`a gossip key has 16, 24 or 32 bytes, not ${key.length}`);
    }
    if (this.#indexOf(key) >= 0) return false;
    if (this.#keys.length >= maxKeys) {
      throw new RangeError(`at most ${maxKeys} gossip keys: remove one first`);
    }
    this.#keys = [...this.#keys, key.slice()];
    return true;
  }

  /** Makes an installed key the primary one. False if it is not installed. */
  use(key: Uint8Array): boolean {
    const at = this.#indexOf(key);
    if (at < 0) return false;
    const chosen = this.#keys[at]!;
    this.#keys = [chosen, ...this.#keys.filter((other) => other !== chosen)];
    return true;
  }

  /** Removes a key. False if it is the primary one or not installed. */
  remove(key: Uint8Array): boolean {
    const at = this.#indexOf(key);
    if (at <= 0) return false;
    this.#keys = this.#keys.filter((_, i) => i !== at);
    return true;
  }

  #indexOf(key: Uint8Array): number {
    return this.#keys.findIndex((other) => sameBytes(other, key));
  }
}
