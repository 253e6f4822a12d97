/**
 * Encryption of what a node keeps on disk, once somebody names a key.
 *
 * The key is 32 random bytes or more, in base64, in the environment, in a file that the environment
 * names, or among systemd's credentials. Behind it may stand former ones: the first encrypts, all
 * decrypt, so that a key is changed by putting another one before it. No key that anything was
 * encrypted with may go before that was encrypted anew, which nodes do by themselves at their start.
 *
 * What is sealed is ChaCha20-Poly1305 (RFC 8439), which Deno computes several times faster than
 * AES-GCM, with random nonces of 96 bits, so that one key serves 2^32 times. Nothing is encrypted with
 * the named key itself: each start draws a salt, and HKDF (RFC 5869) makes of both a key for one
 * purpose, which is replaced when it is used up. Behind the ciphertext stand its tag, nonce, salt, the
 * name of the key, and a version: whoever holds the wrong key is told so, and not that the disk is
 * broken. What a thing is called is authenticated with it, so nothing can stand in for something else;
 * that a thing is not an older state of itself, this does not prove.
 */
import { createCipheriv, createDecipheriv, hkdfSync } from "node:crypto";
import { join } from "node:path";
import { textOf } from "@mycnet/protocols/text";
import type { Sealer } from "../../core/contracts/store.ts";
import { MycnetError } from "../../core/kernel/errors.ts";
import type { Host } from "../../core/kernel/host.ts";
import { checkFormat, formatVersions } from "./formats.ts";
import { readEnv, readTextSync } from "../../core/kit/text_input.ts";

/** The variable that holds the key. */
export const keyVariable = "MYCNET_STATE_KEY";
/** The variable that names the file in which it is. */
export const keyPathVariable = "MYCNET_STATE_KEY_PATH";
/** The variable that limits encryption to secrets and messages, as release 2 has it. */
export const secretsOnlyVariable = "MYCNET_STATE_SECRETS_ONLY";
/** What the key is called among systemd's credentials, whose folder {@linkcode credentialsVariable} names. */
export const credentialName = "mycnet.key";
/** Set by systemd for a service that has credentials. */
const credentialsVariable = "CREDENTIALS_DIRECTORY";

const algorithm = "chacha20-poly1305";
const version = formatVersions["encrypted data"];
const leastBytes = 32;
const tagBytes = 16;
const nonceBytes = 12;
const saltBytes = 16;
const idBytes = 8;
/** By how many bytes sealed things are longer; all of them stand behind the ciphertext. */
export const sealBytes: number = tagBytes + nonceBytes + saltBytes + idBytes + 1;
/** How often one derived key is used. */
const usesPerKey = 2 ** 32;
/** Derived keys that are remembered for opening; what one start has sealed shares one. */
const maxRemembered = 256;

/** One named key. */
export interface NamedKey {
  /** Tells it from others, and says nothing about it; hexadecimal. */
  readonly id: string;
  readonly secret: Uint8Array;
}

/** Where the key is named, and its text. */
interface Source {
  /** For people. */
  readonly place: string;
  readonly text: string;
}

/** A variable; undefined where it is empty, not set, or not ours to read. Asks nobody for a permission. */
function variable(name: string): string | undefined {
  const { state } = Deno.permissions.querySync({ name: "env", variable: name });
  return state === "granted" ? readEnv(name) : undefined;
}

/** The file in which the key is, if it is in one. */
export function keyFile(): string | undefined {
  const named = variable(keyPathVariable);
  if (named !== undefined) return named;
  const folder = variable(credentialsVariable);
  if (folder === undefined) return undefined;
  const path = join(folder, credentialName);
  try {
    Deno.statSync(path);
  } catch (error) {
    // The service has other credentials. What else is wrong shows when it is read.
    if (error instanceof Deno.errors.NotFound) return undefined;
  }
  return path;
}

function findSource(): Source | undefined {
  const text = variable(keyVariable);
  if (text !== undefined) return { place: keyVariable, text };
  const path = keyFile();
  if (path === undefined) return undefined;
  try {
    return { place: path, text: readTextSync(path, { lossy: true }) };
  } catch (cause) {
    const message = `cannot read the state folder's encryption key: ${textOf(cause)}`;
    throw new MycnetError("state_key_missing", message, { cause });
  }
}

/** The keys of a text. @throws `config_invalid`. */
export function parseKeys({ place, text }: Source): readonly NamedKey[] {
  const words = text.split(/\s+/).map((it) => it.replaceAll(/^["']|["']$/g, "")).filter((it) =>
    it !== ""
  );
  const keys = words.map((word, at) => {
    let secret: Uint8Array | undefined;
    try {
      secret = Uint8Array.fromBase64(word);
    } catch {
      // Said below.
    }
    if (secret === undefined || secret.length < leastBytes) {
      throw new MycnetError(
        "config_invalid",
        `${place}: key ${at + 1} must be at least ${leastBytes} bytes in base64`,
        { remedy: "Generate one with `openssl rand -base64 32`." },
      );
    }
    return { secret, id: derive(secret, new Uint8Array(0), "id", idBytes).toHex() };
  });
  if (keys.length > 0) return keys;
  throw new MycnetError("config_invalid", `${place} is empty: it must contain the key`);
}

/** The label is fixed: a key keeps its id in later versions of the format. */
function derive(secret: Uint8Array, salt: Uint8Array, purpose: string, length: number): Uint8Array {
  return new Uint8Array(hkdfSync("sha256", secret, salt, `mycnet 1 ${purpose}`, length));
}

/** Those that were named last: a process asks often, and they seldom change. */
let latest: (Source & { readonly keys: readonly NamedKey[] }) | undefined;

function namedKeys(): readonly NamedKey[] {
  const source = findSource();
  if (source === undefined) return [];
  if (latest?.text !== source.text) latest = { ...source, keys: parseKeys(source) };
  return latest.keys;
}

/**
 * What encrypts for one purpose; undefined while no key is named.
 * @throws `state_key_missing` or `config_invalid` where one is named and cannot be had.
 */
export function sealerFor(
  purpose: string,
  host: Pick<Host, "randomBytes">,
): Sealer | undefined {
  const [first, ...former] = namedKeys();
  return first && new KeySealer(purpose, [first, ...former], host);
}

/** True if what a node keeps on disk is encrypted. */
export function isKeyNamed(): boolean {
  return findSource() !== undefined;
}

/**
 * Whether Raft files, backups, spores and seed files are written plain even though a key is set.
 * @throws `config_invalid`.
 */
export function isSecretsOnly(): boolean {
  const value = variable(secretsOnlyVariable)?.trim().toLowerCase() ?? "0";
  if (value === "1" || value === "true") return true;
  if (value === "0" || value === "false") return false;
  throw new MycnetError("config_invalid", `${secretsOnlyVariable} is "${value}": set it to 1 or 0`);
}

/** The error for what is encrypted with a key that is not named. */
export function keyMissing(place: string): MycnetError {
  const source = findSource();
  const why = source === undefined
    ? `, but no key is configured: ${keyPathVariable} is not set`
    : ` with a key that is not in ${source.place}`;
  return new MycnetError("state_key_missing", `${place} is encrypted${why}`);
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
  keys?: readonly NamedKey[],
): void {
  if (sealed.length < sealBytes || sealed.at(-1) === version) return;
  const ids = (keys ?? namedKeys()).map(({ id }) => id);
  if (ids.length > 0 && !ids.includes(keyIdOf(sealed))) return;
  checkFormat("encrypted data", place, sealed.at(-1));
}

/** Names the key under which something was sealed. */
export function keyIdOf(sealed: Uint8Array): string {
  return Uint8Array.from(sealed.subarray(-1 - idBytes, -1)).toHex();
}

/** What a node has to be granted for the key as it is named now. */
export function keyPermissions(): {
  readonly env?: readonly string[];
  readonly read?: readonly string[];
} {
  const names = [keyVariable, keyPathVariable, credentialsVariable, secretsOnlyVariable]
    .filter(variable);
  const path = variable(keyVariable) === undefined ? keyFile() : undefined;
  return {
    ...(names.length === 0 ? {} : { env: names }),
    ...(path === undefined ? {} : { read: [path] }),
  };
}

/** Opens what was sealed for one purpose, with all keys that are named. */
export class KeyOpener {
  readonly #keys: readonly NamedKey[];
  readonly #purpose: string;
  readonly #remembered = new Map<string, Uint8Array>();

  constructor(purpose: string, keys: readonly NamedKey[] = namedKeys()) {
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
    if (named === undefined) throw keyMissing(place);
    const key = this.keyOf(named, salt);
    const decipher = createDecipheriv(algorithm, key, nonce, { authTagLength: tagBytes });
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

  /** The key that a named one and a salt make. */
  protected keyOf({ id, secret }: NamedKey, salt: Uint8Array<ArrayBuffer>): Uint8Array {
    const name = id + salt.toHex();
    let key = this.#remembered.get(name);
    if (key === undefined) {
      if (this.#remembered.size >= maxRemembered) this.#remembered.clear();
      key = derive(secret, salt, this.#purpose, 32);
      this.#remembered.set(name, key);
    }
    return key;
  }
}

/** Encrypts data at rest with the current state key, and decrypts it with any configured key. */
export class KeySealer extends KeyOpener implements Sealer {
  readonly keyId: string;
  readonly #first: NamedKey;
  readonly #host: Pick<Host, "randomBytes">;
  readonly #usesPerKey: number;
  #key: Uint8Array = new Uint8Array(0);
  /** What stands behind each nonce: the salt, the name of the key, and the version. */
  #end: Uint8Array = new Uint8Array(0);
  #uses = Infinity;

  /** @param keys the one that encrypts first. */
  constructor(
    purpose: string,
    keys: readonly [NamedKey, ...NamedKey[]],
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
    const cipher = createCipheriv(algorithm, this.#key, nonce, { authTagLength: tagBytes });
    cipher.setAAD(new TextEncoder().encode(what), { plaintextLength: plain.length });
    const sealed = new Uint8Array(plain.length + sealBytes);
    sealed.set(cipher.update(plain));
    cipher.final();
    sealed.set(cipher.getAuthTag(), plain.length);
    sealed.set(nonce, plain.length + tagBytes);
    sealed.set(this.#end, plain.length + tagBytes + nonceBytes);
    return sealed;
  }

  #drawKey(): void {
    const salt = this.#host.randomBytes(saltBytes);
    this.#key = this.keyOf(this.#first, salt);
    this.#end = Uint8Array.of(...salt, ...Uint8Array.fromHex(this.keyId), version);
    this.#uses = 0;
  }
}
