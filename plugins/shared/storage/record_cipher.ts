/**
 * Encryption at rest for replicated data: the Raft log, snapshots, backups, spores and seed files.
 *
 * An encrypted record is a four-byte mark followed by the output of `sealing.ts`. The mark starts with
 * 0xc1, which MessagePack never uses and which no length prefix reaches. So plain and encrypted records
 * can be told apart, and a release without this module fails to decode an encrypted one.
 */
import { codeOf, type Host, type MycnetError, type Sealer } from "../../../core/mod.ts";
import { isSecretsOnly, keyIdOf, KeyOpener, sealBytes, sealerFor } from "./sealing.ts";

/** The first bytes of an encrypted record. */
export const mark: Uint8Array = Uint8Array.of(0xc1, 0x4d, 0x59, 0x45);
const purpose = "records";

/** The length of the mark that starts an encrypted record. */
export const markBytes: number = mark.length;
/** How many bytes encryption adds to a record. */
export const cipherOverhead: number = markBytes + sealBytes;

/** Whether stored bytes start with the mark of an encrypted record. */
export function isEncrypted(stored: Uint8Array): boolean {
  return mark.every((byte, at) => stored[at] === byte);
}

/** Whether an error says that data needs a key which is not set. Such data must not be overwritten. */
export function isKeyMissing(error: unknown): error is MycnetError {
  return codeOf(error) === "state_key_missing";
}

/** Writes records in the configured form, encrypted or plain, and reads both forms. */
export class RecordCipher {
  readonly #sealer: Sealer | undefined;
  readonly #opener: Pick<Sealer, "open">;

  /** @param sealer undefined: records are written plain. */
  constructor(sealer: Sealer | undefined, opener: Pick<Sealer, "open">) {
    this.#sealer = sealer;
    this.#opener = opener;
  }

  /**
   * The cipher for the state keys that are set now.
   * @param encrypts false: records are written plain even with a key.
   */
  static of(host: Pick<Host, "randomBytes">, encrypts: boolean = true): RecordCipher {
    const sealer = sealerFor(purpose, host);
    const writer = sealer && encrypts && !isSecretsOnly() ? sealer : undefined;
    return new RecordCipher(writer, sealer ?? new KeyOpener(purpose));
  }

  /** Whether new records are encrypted. */
  get encrypts(): boolean {
    return this.#sealer !== undefined;
  }

  /**
   * The stored form of a record: `plain` itself if encryption is off.
   * @param label is authenticated with the record, and needed to decode it.
   */
  encode(label: string, plain: Uint8Array): Uint8Array {
    if (this.#sealer === undefined) return plain;
    const stored = new Uint8Array(plain.length + cipherOverhead);
    stored.set(mark);
    stored.set(this.#sealer.seal(label, plain), markBytes);
    return stored;
  }

  /**
   * The contents of a stored record.
   * @param place the file's path or URL, for error messages.
   * @throws `state_key_missing`, `corrupted`, `format_too_new`.
   */
  decode(label: string, stored: Uint8Array, place: string): Uint8Array {
    if (!isEncrypted(stored)) return stored;
    return this.#opener.open(label, stored.subarray(markBytes), place);
  }

  /** Whether a stored record has the form and the key that {@linkcode encode} would give it. */
  isCurrent(stored: Uint8Array): boolean {
    return (isEncrypted(stored) ? keyIdOf(stored) : undefined) === this.#sealer?.keyId;
  }
}
