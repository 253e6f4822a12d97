/**
 * The admin endpoint's two files in the node's state folder: the bearer token, and the address file
 * through which the command line finds a running node. Only their owner can read them.
 */
import { join } from "node:path";
import { ignoreFile, ignoreFileOf } from "../storage/git_ignore.ts";
import {
  clusterPaths,
  entriesIn,
  ignoreNotFound,
  nodePaths,
  opened,
  readTextIfExists,
  sealed,
} from "../storage/state_files.ts";
import { type Host, MycnetError, readText, textOf, unquote } from "../../../core/mod.ts";
import { nodeCrypto } from "../node/builtins.ts";

/** The address file of a running node's admin endpoint. */
export interface AdminNote {
  /** `http://host:port`. */
  readonly address: string;
  /** The process id. */
  readonly pid: number;
  /** Wall-clock time in ms at which the node started. */
  readonly startedAt: number;
}

/** The file with a node's admin token. */
export function adminTokenPath(stateDir: string, id: string): string {
  return nodePaths(stateDir, id).adminToken;
}

/** The file that says where a node's admin endpoint listens. */
export function adminNotePath(stateDir: string, id: string): string {
  return join(nodePaths(stateDir, id).dir, "admin.json");
}

/** Returns the path of the file that lists the dashboard's sessions that were signed out. */
export function endedSessionsPath(stateDir: string, id: string): string {
  return join(nodePaths(stateDir, id).dir, "admin.ended");
}

/** The characters of a bearer token (RFC 6750, 2.1), with a minimum length against guessing. */
const tokenShape = /^[A-Za-z0-9._~+/=-]{16,512}$/;

/** True if a string is a valid token. */
export function isToken(text: string): boolean {
  return tokenShape.test(text);
}

/** A fresh token: 256 random bits as 43 characters. */
export function makeToken(host: Host): string {
  return host.randomBytes(32).toBase64({ alphabet: "base64url", omitPadding: true });
}

/** The hash by which a configuration names a token without revealing it. */
export function tokenHashOf(token: string): string {
  return `sha256:${nodeCrypto().hash("sha256", token)}`;
}

/** The files that {@linkcode loadToken} reads and writes for tokens at configured paths. */
export function tokenFiles(paths: readonly string[]): string[] {
  return [...new Set(paths.flatMap((it) => [it, ignoreFileOf(it)]))];
}

/** Writes a file atomically, readable only by its owner. */
export async function writePrivate(path: string, text: string): Promise<void> {
  const draft = `${path}.${Deno.pid}.tmp`;
  try {
    await Deno.writeTextFile(draft, text, { mode: 0o600 });
    await Deno.rename(draft, path);
  } catch (error) {
    await Deno.remove(draft).catch(() => {});
    throw error;
  }
}

/** Reads a token file; undefined if there is none. */
export async function readToken(
  host: Pick<Host, "log">,
  path: string,
): Promise<string | undefined> {
  let text: string;
  try {
    text = unquote(opened(path, await readText(path)));
  } catch (error) {
    if (error instanceof Deno.errors.NotFound) return undefined;
    if (error instanceof MycnetError) throw error;
    throw new MycnetError("config_unreadable", `${path}: ${textOf(error)}`, {
      cause: error,
    });
  }
  if (!isToken(text)) {
    throw new MycnetError(
      "config_invalid",
      `${path} does not contain a valid token: expected 16 to 512 letters, digits and ` +
        "-._~+/= on one line",
      { remedy: "Restore the file, or write a new token into it." },
    );
  }
  const { mode } = await Deno.stat(path);
  if (mode !== null && (mode & 0o077) !== 0) {
    host.log.warn("Token file is readable by other users; run chmod 600 on it", { path });
  }
  return text;
}

async function keepOutOfGit(host: Host, path: string): Promise<void> {
  await ignoreFile(path).catch((error) => {
    host.log.warn("Failed to add the generated token file to .gitignore; add it manually", {
      path,
      error: textOf(error),
    });
  });
}

/**
 * Reads a token file, and creates it if it is missing, so that an endpoint always has a token. If
 * the file cannot be written, no client knows the token. That is logged, and the node still runs.
 * @param isOwn true for the node's own token, which is encrypted like the other secrets in the
 * state folder. A file at a configured path is meant for other readers, so it is plain and is added
 * to `.gitignore` first.
 */
export async function loadToken(host: Host, path: string, isOwn = false): Promise<string> {
  const found = await readToken(host, path);
  if (found !== undefined) return found;
  const token = makeToken(host);
  try {
    await Deno.mkdir(join(path, ".."), { recursive: true, mode: 0o700 });
    if (!isOwn) await keepOutOfGit(host, path);
    const text = `${token}\n`;
    const kept = isOwn ? sealed(path, text, host) : text;
    await Deno.writeTextFile(path, kept, { mode: 0o600, createNew: true });
  } catch (error) {
    const raced = error instanceof Deno.errors.AlreadyExists && await readToken(host, path);
    if (raced) return raced;
    // On a full disk the file may have been created empty.
    if (!(error instanceof Deno.errors.AlreadyExists)) await Deno.remove(path).catch(() => {});
    host.log.warn(
      "Failed to write the admin token, so clients cannot authenticate: set `token`, or free " +
        "disk space",
      { path, error: textOf(error) },
    );
    return token;
  }
  host.log.info("Generated a token", { path });
  return token;
}

/**
 * Writes the endpoint's address file, and logs a failure to do so. Disposal removes the file,
 * unless another process has replaced it.
 */
export async function noteAddress(
  host: Host,
  path: string,
  note: AdminNote,
): Promise<AsyncDisposable> {
  const text = `${JSON.stringify(note)}\n`;
  try {
    await Deno.mkdir(join(path, ".."), { recursive: true, mode: 0o700 });
    await writePrivate(path, text);
  } catch (error) {
    host.log.warn(
      "Failed to record the admin address; the CLI will not find this node automatically",
      { path, address: note.address, error: textOf(error) },
    );
    return { [Symbol.asyncDispose]: () => Promise.resolve() };
  }
  return {
    async [Symbol.asyncDispose]() {
      if (await readTextIfExists(path) === text) await Deno.remove(path).catch(ignoreNotFound);
    },
  };
}

/**
 * Reads an address file. Returns undefined if it is missing or malformed, as it may be after a
 * crash.
 */
export async function readNote(path: string): Promise<AdminNote | undefined> {
  try {
    const value = JSON.parse(await readText(path));
    const sound = typeof value?.address === "string" && /^https?:\/\//.test(value.address) &&
      Number.isInteger(value.pid) && typeof value.startedAt === "number";
    return sound ? value : undefined;
  } catch {
    return undefined;
  }
}

/**
 * Returns the state folder of the nodes that a command or script should reach: that of `mycnet dev`
 * if its nodes are running, and else the project's own. A crash leaves a node's note behind, so the
 * latest start decides.
 */
export async function activeStateDir(stateDir: string): Promise<string> {
  const { dev } = clusterPaths(stateDir);
  const devStartedAt = await latestStart(dev).catch(() => 0);
  return devStartedAt > 0 && devStartedAt > await latestStart(stateDir) ? dev : stateDir;
}

/** Returns the latest `startedAt` of the notes in a state folder, or 0 if there is none. */
async function latestStart(stateDir: string): Promise<number> {
  let latest = 0;
  for (const { name } of await entriesIn(clusterPaths(stateDir).nodes)) {
    const note = await readNote(adminNotePath(stateDir, name));
    latest = Math.max(latest, note?.startedAt ?? 0);
  }
  return latest;
}

/** Returns the token of an `Authorization: Bearer <token>` header, if there is one. */
export function bearerToken(headers: Headers): string | undefined {
  return /^bearer +(\S+) *$/i.exec(headers.get("authorization") ?? "")?.[1];
}

/** Hashes a token to a fixed length, for a comparison in constant time. */
export function tokenDigest(token: string): Uint8Array {
  return nodeCrypto().hash("sha256", token, "buffer");
}
