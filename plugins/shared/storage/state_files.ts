/**
 * The layout of the state folder, and atomic writes of its files.
 *
 * A file is written under a random temporary name in the same folder, synced, and renamed. Files
 * with keys are private. If a state key is configured, secrets are also encrypted (sealing.ts), and
 * are stored as text: a marker word followed by base64.
 */
import { basename, dirname, join } from "node:path";
import { codeOf, type Host, readText } from "../../../core/mod.ts";
import {
  checkSealFormat,
  configuredKeys,
  keyIdOf,
  KeyOpener,
  noKey,
  sealerFor,
} from "./sealing.ts";

/** Readable and writable by the owner alone. */
export const privateMode = 0o600;
/** Readable by all, for certificates. */
export const publicMode = 0o644;
/** A folder that only its owner can access. */
export const folderMode = 0o700;

/**
 * Writes a file atomically: a reader sees the old content or the new, never a part.
 * @param suffix something unique for the temporary name, e.g. `host.id()`.
 */
export async function writeFileAtomic(
  path: string,
  content: string | ReadableStream<Uint8Array>,
  mode: number,
  suffix: string,
): Promise<void> {
  const temporary = `${path}.${suffix}.tmp`;
  try {
    await writeNew(temporary, content, mode);
    await Deno.rename(temporary, path);
  } catch (error) {
    await Deno.remove(temporary).catch(() => {});
    if (typeof content !== "string") await content.cancel().catch(() => {});
    // Name the target in the error, because the user does not know the temporary file.
    if (error instanceof Error && error.message.endsWith(`'${temporary}'`)) {
      error.message = error.message.replace(temporary, () => path);
    }
    throw error;
  }
}

/** Writes a file that must not exist yet, and syncs it. */
export async function writeNew(
  path: string,
  content: string | ReadableStream<Uint8Array>,
  mode: number,
): Promise<void> {
  using file = await Deno.open(path, { write: true, createNew: true, mode });
  try {
    if (typeof content === "string") {
      return await writeAndSync(file, new TextEncoder().encode(content));
    }
    // Not through `file.writable`, which buffers small chunks until it is closed.
    for await (const chunk of content) await writeAll(file, chunk);
    await file.sync();
  } catch (error) {
    // Deno names the file in errors from opening, but not from writing. An abort is read-only.
    if (
      error instanceof Error && error.name !== "MycnetError" && !(error instanceof DOMException)
    ) {
      error.message += `: write '${path}'`;
    }
    throw error;
  }
}

/**
 * Overwrites a short file of the same length in place. Returns false if there is no such file or
 * the write fails.
 */
export async function overwriteInPlace(path: string, text: string): Promise<boolean> {
  const bytes = new TextEncoder().encode(text);
  try {
    using file = await Deno.open(path, { write: true });
    if ((await file.stat()).size !== bytes.length) return false;
    await writeAndSync(file, bytes);
    return true;
  } catch {
    return false;
  }
}

async function writeAndSync(file: Deno.FsFile, bytes: Uint8Array): Promise<void> {
  await writeAll(file, bytes);
  await file.sync();
}

/** Writes all bytes. A single `write` may take only some of them. */
export async function writeAll(file: Deno.FsFile, bytes: Uint8Array): Promise<void> {
  let rest = bytes;
  while (rest.length > 0) rest = rest.subarray(await file.write(rest));
}

/** Makes changes to a folder's entries durable. Windows does not support this. */
export async function syncFolder(dir: string): Promise<void> {
  if (Deno.build.os === "windows") return;
  using folder = await Deno.open(dir);
  await folder.sync();
}

/** The prefix of an encrypted file. */
const sealedMark = "mycnet-encrypted ";

/** Returns the file content for a secret, encrypted if a state key is configured. */
export function sealed(path: string, text: string, host: Pick<Host, "randomBytes">): string {
  const sealer = sealerFor("files", host);
  if (sealer === undefined) return text;
  const bytes = sealer.seal(basename(path), new TextEncoder().encode(text));
  return `${sealedMark}${bytes.toBase64()}\n`;
}

/** Writes a secret atomically, readable only by its owner. */
export async function writeSecret(
  path: string,
  text: string,
  host: Pick<Host, "randomBytes">,
): Promise<void> {
  const suffix = host.randomBytes(4).toHex();
  await writeFileAtomic(path, sealed(path, text, host), privateMode, suffix);
}

/**
 * Reads a secret, or returns undefined if its file does not exist.
 * @throws `state_key_missing` if its key is not configured, `corrupted`.
 */
export async function readSecret(path: string): Promise<string | undefined> {
  const text = await readTextIfExists(path);
  return text === undefined ? undefined : opened(path, text);
}

/**
 * Returns the secret in a file's content, decrypted if necessary. @throws as
 * {@linkcode readSecret}.
 */
export function opened(path: string, text: string): string {
  if (!text.startsWith(sealedMark)) return text;
  return new TextDecoder().decode(
    new KeyOpener("files").open(basename(path), sealedIn(text), path),
  );
}

/** Refuses a secret that a newer release encrypted. @throws `format_too_new`. */
export function checkSecretFormat(path: string, text: string): void {
  if (text.startsWith(sealedMark)) checkSealFormat(path, sealedIn(text));
}

/** Returns the id of the key that a secret's file content needs, or {@linkcode noKey}. */
export function keyOfSecret(text: string): string {
  return text.startsWith(sealedMark) ? keyIdOf(sealedIn(text)) : noKey;
}

/** Returns the sealed bytes of an encrypted file, or no bytes if it is damaged. */
function sealedIn(text: string): Uint8Array {
  try {
    return Uint8Array.fromBase64(text.slice(sealedMark.length));
  } catch {
    return new Uint8Array(0);
  }
}

/**
 * Rewrites secrets under the current key, or plain if that is `none`. Does nothing without keys. Each
 * file is replaced atomically, and temporary files of interrupted writes are removed. A file that
 * cannot be decrypted is left for its reader to report.
 */
export async function sealSecrets(
  paths: readonly string[],
  host: Pick<Host, "randomBytes">,
): Promise<void> {
  const { keys, current } = configuredKeys();
  if (keys.length === 0) return;
  for (const path of paths) {
    const text = await readTextIfExists(path);
    if (text === undefined) continue;
    for await (const { name } of Deno.readDir(dirname(path))) {
      const isLeft = name.startsWith(`${basename(path)}.`) && name.endsWith(".tmp");
      if (isLeft) await Deno.remove(join(dirname(path), name)).catch(() => {});
    }
    if (keyOfSecret(text) === (current?.id ?? noKey)) continue;
    try {
      await writeSecret(path, opened(path, text), host);
    } catch (error) {
      if (!["state_key_missing", "corrupted"].includes(codeOf(error) ?? "")) throw error;
    }
  }
}

/** The files of a state folder that hold secrets: the cluster's and a node's. */
export function secretPaths(stateDir: string, id: string): readonly string[] {
  const { authorityKey, gossipKeyring, joiningKey } = clusterPaths(stateDir);
  const { privateKey, intermediateKey, adminToken } = nodePaths(stateDir, id);
  return [authorityKey, gossipKeyring, joiningKey, privateKey, intermediateKey, adminToken];
}

/** Keeps a state folder's keys and tokens out of version control, whatever the project's own rules say. */
export async function ignoreFolder(stateDir: string): Promise<void> {
  const path = join(stateDir, ".gitignore");
  if (!await readTextIfExists(path)) await Deno.writeTextFile(path, "*\n"); // A full disk leaves it empty.
}

/** True for a folder that exists and may be read and written. Never prompts for a permission. */
export function isUsableFolder(path: string): boolean {
  const granted = (["read", "write"] as const).every((name) =>
    Deno.permissions.querySync({ name, path }).state === "granted"
  );
  if (!granted) return false;
  try {
    return Deno.statSync(path).isDirectory;
  } catch {
    return false;
  }
}

/** The text of a state file, or undefined if there is none. The caller validates the content. */
export async function readTextIfExists(path: string): Promise<string | undefined> {
  return await readText(path, { lossy: true }).catch(ignoreNotFound);
}

/**
 * Returns a path's metadata without following a symlink, or undefined if the path does not exist.
 */
export function lstatIfExists(path: string): Promise<Deno.FileInfo | undefined> {
  return Deno.lstat(path).catch(ignoreNotFound);
}

/** The entries of a folder, by name; none if there is no such folder. */
export async function entriesIn(folder: string): Promise<Deno.DirEntry[]> {
  const entries = await Array.fromAsync(Deno.readDir(folder)).catch(ignoreNotFound) ?? [];
  return entries.sort((a, b) => a.name < b.name ? -1 : 1);
}

/** For `catch`: rethrows every error except "not found". */
export function ignoreNotFound(error: unknown): undefined {
  if (!(error instanceof Deno.errors.NotFound)) throw error;
}

/** The files of a cluster. */
export interface ClusterPaths {
  /** `{"version": 1, "cluster": "<id>"}`. Written last: without it there is no cluster. */
  readonly cluster: string;
  /** The root CA's certificate. */
  readonly authority: string;
  /** The root CA's private key. Not needed by a running node. */
  readonly authorityKey: string;
  /** The keys that encrypt gossip: a JSON array in base64, the one in use first. Hyphae are not given it. */
  readonly gossipKeyring: string;
  /** The parent of the nodes' folders. */
  readonly nodes: string;
  /** The id of the node that bootstraps the Raft group: `*` until there is one, empty afterwards. */
  readonly founder: string;
  /** The private key for this machine's join request, kept until it has joined. */
  readonly joiningKey: string;
  /** The state folder of the separate cluster that `mycnet dev` runs. */
  readonly dev: string;
  /** The parent of the state folders of the workers that `mycnet node --workers` runs. */
  readonly workers: string;
  /** Held while the folder is being changed. */
  readonly lock: string;
}

/** The files of one node. */
export interface NodePaths {
  /** The node's folder. */
  readonly dir: string;
  /** `{"id", "type", "cluster"}`. */
  readonly node: string;
  /** The node's certificate and its intermediates, PEM. */
  readonly certificate: string;
  /** The node's private key, PKCS#8 PEM. */
  readonly privateKey: string;
  /** The certificate of the intermediate CA with which a full node certifies other nodes, PEM. */
  readonly intermediate: string;
  /** Its private key, PKCS#8 PEM. */
  readonly intermediateKey: string;
  /** The bearer token of the admin endpoint. */
  readonly adminToken: string;
  /** The generation of the last start. */
  readonly generation: string;
  /** The audit log of refused requests, one JSON object per line. */
  readonly audit: string;
  /** Which nodes were removed from the cluster. */
  readonly removed: string;
  /** Held by the node's process. */
  readonly lock: string;
}

/** The files of the cluster in a state folder. */
export function clusterPaths(stateDir: string): ClusterPaths {
  return {
    cluster: join(stateDir, "cluster.json"),
    authority: join(stateDir, "ca.pem"),
    authorityKey: join(stateDir, "ca.key"),
    gossipKeyring: join(stateDir, "gossip.keyring"),
    nodes: join(stateDir, "nodes"),
    founder: join(stateDir, "founder"),
    joiningKey: join(stateDir, "join.key"),
    dev: join(stateDir, "dev"),
    workers: join(stateDir, "workers"),
    lock: join(stateDir, "init.lock"),
  };
}

/** The files of a node in a state folder. */
export function nodePaths(stateDir: string, id: string): NodePaths {
  return nodePathsIn(join(stateDir, "nodes", id));
}

/** The files of a node in its folder. */
export function nodePathsIn(dir: string): NodePaths {
  return {
    dir,
    node: join(dir, "node.json"),
    certificate: join(dir, "cert.pem"),
    privateKey: join(dir, "key.pem"),
    intermediate: join(dir, "intermediate.pem"),
    intermediateKey: join(dir, "intermediate.key"),
    adminToken: join(dir, "admin.token"),
    generation: join(dir, "generation"),
    audit: join(dir, "audit.log"),
    removed: join(dir, "removed.json"),
    lock: join(dir, "lock"),
  };
}
