/**
 * Encrypts a node's files at rest, if a state key is configured.
 *
 * The key is at least 32 random bytes in base64. It comes from the environment, from a file that
 * the environment names, or from systemd's credentials. Previous keys may follow it. The first key
 * encrypts and all keys decrypt, so a key is rotated by prepending a new one. An old key must stay
 * until its data has been re-encrypted, which nodes do at startup. The word `none` in place of the
 * first key turns encryption off in the same way: data is decrypted, and written plain.
 *
 * The cipher is ChaCha20-Poly1305 (RFC 8439), which Deno computes several times faster than
 * AES-GCM. Nonces are 96 random bits, so one key is good for 2^32 messages. The configured key
 * never encrypts directly. Each start draws a salt, from which HKDF (RFC 5869) derives a key for
 * one purpose, and that key is replaced when it is used up.
 *
 * The ciphertext is followed by its tag, nonce, salt, key id and a version, so a wrong key is
 * reported as such rather than as disk corruption. The data's name is authenticated too, which
 * prevents substitution, but not rollback to an older version of the same data.
 */
import { join } from "node:path";
import {
  type Host,
  MycnetError,
  readEnvIfGranted,
  readTextSync,
  type Sealer,
  textOf,
} from "../../../core/mod.ts";
import { checkFormat, formatVersions } from "./formats.ts";
import { nodeCrypto } from "../node/builtins.ts";

/** The variable that holds the key. */
export const keyVariable = "MYCNET_STATE_KEY";
/** The variable that names the key file. */
export const keyPathVariable = "MYCNET_STATE_KEY_PATH";
/** The variable that leaves the data of `record_cipher.ts` in plaintext. */
export const secretsOnlyVariable = "MYCNET_STATE_SECRETS_ONLY";
/**
 * The key's name among systemd's credentials, whose folder {@linkcode credentialsVariable} names.
 */
export const credentialName = "mycnet.key";
/** Set by systemd for a service that has credentials. */
const credentialsVariable = "CREDENTIALS_DIRECTORY";
const keyVariables = [keyVariable, keyPathVariable, credentialsVariable];
/** Stands for plaintext, as the first line of a key file and in reports. */
export const noKey = "none";

const algorithm = "chacha20-poly1305";
const version = formatVersions["encrypted data"];
const minKeyBytes = 32;
const tagBytes = 16;
const nonceBytes = 12;
const saltBytes = 16;
const idBytes = 8;
/** The number of bytes that sealing appends to the ciphertext. */
export const sealBytes: number = tagBytes + nonceBytes + saltBytes + idBytes + 1;
/** The maximum number of uses of one derived key. */
const usesPerKey = 2 ** 32;
/** The maximum number of cached derived keys. Data sealed during one process run shares a key. */
const maxCachedKeys = 256;

/** A configured state key. */
export interface StateKey {
  /** A hexadecimal identifier that reveals nothing about the key. */
  readonly id: string;
  readonly secret: Uint8Array;
}

/** The configured keys. */
export interface KeyList {
  /** The keys that decrypt. */
  readonly keys: readonly StateKey[];
  /** The key that encrypts. Undefined if new data is written plain. */
  readonly current: StateKey | undefined;
}

/** The origin and text of the configured keys. */
interface Source {
  /** For error messages. */
  readonly place: string;
  readonly text: string;
}

/** Returns the path of the key file, if there is one. */
export function keyFile(): string | undefined {
  const named = readEnvIfGranted(keyPathVariable);
  if (named !== undefined) return named;
  const folder = readEnvIfGranted(credentialsVariable);
  if (folder === undefined) return undefined;
  const path = join(folder, credentialName);
  try {
    Deno.statSync(path);
  } catch (error) {
    // The service has only other credentials. Other errors surface when the file is read.
    if (error instanceof Deno.errors.NotFound) return undefined;
  }
  return path;
}

function findSource(): Source | undefined {
  const text = readEnvIfGranted(keyVariable);
  if (text !== undefined) return { place: keyVariable, text };
  const path = keyFile();
  if (path === undefined) return undefined;
  try {
    return { place: path, text: readTextSync(path) };
  } catch (cause) {
    const message = `cannot read the state folder's encryption key: ${textOf(cause)}`;
    throw new MycnetError("state_key_missing", message, { cause });
  }
}

/** Parses a list of keys, which may start with {@linkcode noKey}. @throws `config_invalid`. */
export function parseKeyList({ place, text }: Source): KeyList {
  const words = text.split(/\s+/).map((it) => it.replaceAll(/^["']|["']$/g, "")).filter((it) =>
    it !== ""
  );
  if (words.length === 0) {
    throw new MycnetError("config_invalid", `${place} is empty: it must contain the key`);
  }
  if (words[0] === noKey) return { keys: decodeKeys(place, words.slice(1)), current: undefined };
  const keys = decodeKeys(place, words);
  return { keys, current: keys[0] };
}

function decodeKeys(place: string, words: readonly string[]): StateKey[] {
  return words.map((word, at) => {
    let secret: Uint8Array | undefined;
    try {
      secret = Uint8Array.fromBase64(word);
    } catch {
      // Reported below.
    }
    if (secret === undefined || secret.length < minKeyBytes) {
      throw new MycnetError(
        "config_invalid",
        `${place}: key ${at + 1} must be at least ${minKeyBytes} bytes in base64`,
        { remedy: "Generate one with `mycnet state-key add`." },
      );
    }
    return stateKeyOf(secret);
  });
}

function stateKeyOf(secret: Uint8Array): StateKey {
  return { secret, id: derive(secret, new Uint8Array(0), "id", idBytes).toHex() };
}

/** Returns a new random key. */
export function generateKey(host: Pick<Host, "randomBytes">): StateKey {
  return stateKeyOf(host.randomBytes(minKeyBytes));
}

/** The label is fixed: a key keeps its id in later versions of the format. */
function derive(secret: Uint8Array, salt: Uint8Array, purpose: string, length: number): Uint8Array {
  return new Uint8Array(
    nodeCrypto().hkdfSync("sha256", secret, salt, `mycnet 1 ${purpose}`, length),
  );
}

/** Caches the parsed keys, which are requested often and rarely change. */
let latest: (Source & { readonly list: KeyList }) | undefined;

/** Returns the keys that are set now. @throws `state_key_missing`, `config_invalid`. */
export function configuredKeys(): KeyList {
  const source = findSource();
  if (source === undefined) return { keys: [], current: undefined };
  if (latest?.text !== source.text) latest = { ...source, list: parseKeyList(source) };
  return latest.list;
}

function stateKeys(): readonly StateKey[] {
  return configuredKeys().keys;
}

/**
 * Returns a sealer for one purpose, or undefined if no key is configured.
 * @throws `state_key_missing` or `config_invalid` if a configured key cannot be loaded.
 */
export function sealerFor(
  purpose: string,
  host: Pick<Host, "randomBytes">,
): Sealer | undefined {
  const { current, keys } = configuredKeys();
  return current && new KeySealer(purpose, [current, ...keys.slice(1)], host);
}

/** Returns what decrypts data of one purpose, also while encryption is off. Undefined without keys. */
export function openerFor(purpose: string): KeyOpener | undefined {
  const keys = stateKeys();
  return keys.length === 0 ? undefined : new KeyOpener(purpose, keys);
}

/** True if new data is encrypted. */
export function isEncrypting(): boolean {
  try {
    return configuredKeys().current !== undefined;
  } catch {
    return true; // A key is named but unusable. Writers fail, and write no plaintext.
  }
}

/** True if a list of state keys is configured. */
export function hasStateKey(): boolean {
  return findSource() !== undefined;
}

/**
 * Whether journals, Raft files, spores and seed files are written plain even though a key is set.
 * @throws `config_invalid`.
 */
export function isSecretsOnly(): boolean {
  const value = readEnvIfGranted(secretsOnlyVariable)?.trim().toLowerCase() ?? "0";
  if (value === "1" || value === "true") return true;
  if (value === "0" || value === "false") return false;
  throw new MycnetError("config_invalid", `${secretsOnlyVariable} is "${value}": set it to 1 or 0`);
}

/**
 * Creates the error for data that is encrypted with a key that is not configured.
 * @param keyId the key's id, if the data names it.
 */
export function keyMissing(place: string, keyId?: string): MycnetError {
  const source = findSource();
  const why = source === undefined
    ? `, but no key is configured: ${keyPathVariable} is not set`
    : ` with a key that is not in ${source.place}`;
  const which = keyId === undefined ? "" : `; its id is ${keyId}`;
  return new MycnetError("state_key_missing", `${place} is encrypted${why}${which}`);
}

/**
 * Refuses data that a newer release encrypted. Every version ends with the key's id and the version
 * byte. Truncated data ends with any byte, so with keys at hand the id must be one of theirs.
 * @param keys Default: the named keys.
 * @throws `format_too_new`.
 */
export function checkSealFormat(
  place: string,
  sealed: Uint8Array,
  keys?: readonly StateKey[],
): void {
  if (sealed.length < sealBytes || sealed.at(-1) === version) return;
  const ids = (keys ?? stateKeys()).map(({ id }) => id);
  if (ids.length > 0 && !ids.includes(keyIdOf(sealed))) return;
  checkFormat("encrypted data", place, sealed.at(-1));
}

/** Returns the id of the key that sealed the data. */
export function keyIdOf(sealed: Uint8Array): string {
  return Uint8Array.from(sealed.subarray(-1 - idBytes, -1)).toHex();
}

/** Returns the last bytes of all data that a key has sealed. */
export function trailerOf(keyId: string): Uint8Array {
  return Uint8Array.of(...Uint8Array.fromHex(keyId), version);
}

/**
 * Returns the permissions that a node needs to read its key. They include variables that are not
 * set, because a node cannot notice a key that is later put into a variable that it may not read.
 */
export function keyPermissions(): {
  readonly env: readonly string[];
  readonly read: readonly string[];
} {
  const path = readEnvIfGranted(keyVariable) === undefined ? keyFile() : undefined;
  return { env: [...keyVariables, secretsOnlyVariable], read: path === undefined ? [] : [path] };
}

/** Says that a key may be set without this process knowing, if that is so. */
export function hiddenKeyWarning(): string | undefined {
  const denied = keyVariables.filter((variable) =>
    Deno.permissions.querySync({ name: "env", variable }).state !== "granted"
  );
  if (denied.length === 0 || hasStateKey()) return undefined;
  return `this node may not read ${denied.join(", ")}, and ignores a state key that is set ` +
    "there: grant it the output of `mycnet schema --permissions`";
}

/** Decrypts data that was sealed for one purpose, with any configured key. */
export class KeyOpener {
  readonly #keys: readonly StateKey[];
  readonly #purpose: string;
  readonly #derivedKeys = new Map<string, Uint8Array>();

  constructor(purpose: string, keys: readonly StateKey[] = stateKeys()) {
    this.#keys = keys;
    this.#purpose = purpose;
  }

  /** See {@linkcode Sealer}. */
  open(what: string, sealed: Uint8Array, place: string = what): Uint8Array<ArrayBuffer> {
    const length = sealed.length - sealBytes;
    const damaged = (cause?: unknown) =>
      new MycnetError("corrupted", `${place} failed its integrity check`, {
        cause,
        remedy: "It is corrupted or was replaced with other data. Restore it from a backup.",
      });
    checkSealFormat(place, sealed, this.#keys);
    if (length < 0 || sealed.at(-1) !== version) throw damaged();
    const behind = Uint8Array.from(sealed.subarray(length));
    const nonce = behind.subarray(tagBytes, tagBytes + nonceBytes);
    const salt = behind.subarray(tagBytes + nonceBytes, -1 - idBytes);
    const named = this.#keys.find((it) => it.id === keyIdOf(sealed));
    if (named === undefined) throw keyMissing(place, keyIdOf(sealed));
    const key = this.keyOf(named, salt);
    const decipher = nodeCrypto().createDecipheriv(algorithm, key, nonce, {
      authTagLength: tagBytes,
    });
    decipher.setAAD(new TextEncoder().encode(what), { plaintextLength: length });
    decipher.setAuthTag(behind.subarray(0, tagBytes));
    const plain = decipher.update(sealed.subarray(0, length));
    try {
      decipher.final();
    } catch (error) {
      throw damaged(error);
    }
    return new Uint8Array(plain);
  }

  /** Derives a key from a configured key and a salt. */
  protected keyOf({ id, secret }: StateKey, salt: Uint8Array<ArrayBuffer>): Uint8Array {
    const name = id + salt.toHex();
    let key = this.#derivedKeys.get(name);
    if (key === undefined) {
      if (this.#derivedKeys.size >= maxCachedKeys) this.#derivedKeys.clear();
      key = derive(secret, salt, this.#purpose, 32);
      this.#derivedKeys.set(name, key);
    }
    return key;
  }
}

/** Encrypts data at rest with the current state key, and decrypts it with any configured key. */
export class KeySealer extends KeyOpener implements Sealer {
  readonly keyId: string;
  readonly #first: StateKey;
  readonly #host: Pick<Host, "randomBytes">;
  readonly #usesPerKey: number;
  #key: Uint8Array = new Uint8Array(0);
  /** The trailer after each nonce: the salt, the key id and the version. */
  #trailer: Uint8Array = new Uint8Array(0);
  #uses = Infinity;

  /** @param keys the first is used for encryption. */
  constructor(
    purpose: string,
    keys: readonly [StateKey, ...StateKey[]],
    host: Pick<Host, "randomBytes">,
    uses: number = usesPerKey,
  ) {
    super(purpose, keys);
    this.#first = keys[0];
    this.keyId = this.#first.id;
    this.#host = host;
    this.#usesPerKey = uses;
  }

  seal(what: string, plain: Uint8Array): Uint8Array<ArrayBuffer> {
    if (this.#uses >= this.#usesPerKey) this.#drawKey();
    this.#uses++;
    const nonce = this.#host.randomBytes(nonceBytes);
    const cipher = nodeCrypto().createCipheriv(algorithm, this.#key, nonce, {
      authTagLength: tagBytes,
    });
    cipher.setAAD(new TextEncoder().encode(what), { plaintextLength: plain.length });
    const sealed = new Uint8Array(plain.length + sealBytes);
    sealed.set(cipher.update(plain));
    cipher.final();
    sealed.set(cipher.getAuthTag(), plain.length);
    sealed.set(nonce, plain.length + tagBytes);
    sealed.set(this.#trailer, plain.length + tagBytes + nonceBytes);
    return sealed;
  }

  #drawKey(): void {
    const salt = this.#host.randomBytes(saltBytes);
    this.#key = this.keyOf(this.#first, salt);
    this.#trailer = Uint8Array.of(...salt, ...trailerOf(this.keyId));
    this.#uses = 0;
  }
}
