/**
 * Confines file access to the shared folder.
 *
 * A path consists of plain names separated by slashes. Symbolic links are refused wherever they
 * point, because they could lead a writer out of the folder. An opened file is compared with the
 * one that was checked, so it cannot be swapped in between.
 *
 * Other nodes cannot create links or swap folders. A local program with write access could still
 * replace a parent folder with a link between the check and the open, and Deno has no system call
 * that prevents this. Do not share such a folder, or confine the process with `--allow-read` and
 * `--allow-write`.
 *
 * The node's private files are excluded wherever they are: see {@linkcode PrivateFiles}.
 */
import { createHash, type Hash } from "node:crypto";
import { basename, dirname, isAbsolute, join, relative, resolve, sep } from "node:path";
import { codeOf, MycnetError, textOf } from "../../../../core/mod.ts";
import { isPartial } from "../../../shared/storage/partial_files.ts";
import { lstatIfExists } from "../../../shared/storage/state_files.ts";

/** The longest name that file systems take. */
const maxNameBytes = 255;
const utf8 = new TextEncoder();

function bad(path: string, why: string): MycnetError {
  return new MycnetError("invalid_argument", `path: ${JSON.stringify(path)} ${why}`);
}

/** Splits a path into validated names. @throws `invalid_argument`. */
export function namesOf(path: string): readonly string[] {
  if (path.startsWith("/")) {
    throw bad(path, "is absolute; use a path relative to the shared folder");
  }
  const names = path.split("/");
  for (const name of names) {
    const why = nameProblem(name);
    if (why !== undefined) throw bad(path, why);
  }
  return names;
}

/** Whether a file or folder with this name may be copied. */
export function isName(name: string): boolean {
  return !name.includes("/") && nameProblem(name) === undefined;
}

/** Why a name is invalid, worded to follow its path in a message. Undefined if it is valid. */
function nameProblem(name: string): string | undefined {
  if (name === "" || name === "." || name === "..") {
    return 'contains an empty, "." or ".." segment';
  }
  if (name.includes("\0")) return "contains a NUL character";
  if (Deno.build.os === "windows" && /[\p{Cc}\\:*?"<>|]|[. ]$/u.test(name)) {
    return "contains a character that is reserved on Windows";
  }
  if (!name.isWellFormed()) return "contains a lone surrogate";
  if (utf8.encode(name).length > maxNameBytes) {
    return `contains a segment longer than ${maxNameBytes} bytes`;
  }
  if (isPartial(name)) return "refers to the partial file of an unfinished transfer";
  return undefined;
}

/** An open file and its metadata at the time of opening. */
export interface OpenFile extends Disposable {
  readonly file: Deno.FsFile;
  readonly info: Deno.FileInfo;
}

/** The checked folders of one request for many files, by their paths in the shared folder. */
export type KnownFolders = Map<string, Promise<string>>;

/** A name in an existing folder. */
export interface Place {
  readonly dir: string;
  readonly name: string;
  /** Of what has that name now, without following links. */
  readonly info: Deno.FileInfo | undefined;
}

/** The shared folder. */
export class Folder {
  /** The absolute path, with symbolic links resolved. */
  readonly root: string;
  readonly #own: PrivateFiles;

  private constructor(root: string, own: PrivateFiles) {
    this.root = root;
    this.#own = own;
  }

  /** @throws `config_invalid` unless `dir` is a folder that may be shared. */
  static async open(dir: string, own: PrivateFiles = new PrivateFiles()): Promise<Folder> {
    const remedy = `Create the folder ${dir}, or set "root" of the files plugin to another folder.`;
    try {
      const root = await Deno.realPath(resolve(dir));
      if ((await Deno.stat(root)).isDirectory) {
        const conflict = await own.conflict(root);
        if (conflict === undefined) return new Folder(root, own);
        throw new MycnetError(
          "config_invalid",
          `root: ${dir} cannot be shared: it overlaps with this node's private files ` +
            `(${conflict})`,
          { remedy: "Create a separate folder for shared files, and set it as the root." },
        );
      }
    } catch (cause) {
      if (cause instanceof MycnetError) throw cause;
      const why = textOf(cause);
      throw new MycnetError("config_invalid", `root: ${dir} cannot be opened: ${why}`, {
        cause,
        remedy,
      });
    }
    throw new MycnetError("config_invalid", `root: ${dir} is not a folder`, { remedy });
  }

  /**
   * Resolves a path to an existing parent folder inside the shared folder, and a name.
   * @param make Whether to create missing parent folders.
   * @throws `invalid_argument`, `not_found`, or `permission_denied` for a symbolic link or a
   * private file.
   */
  async place(path: string, make: boolean, known: KnownFolders = new Map()): Promise<Place> {
    const names = [...namesOf(path)];
    const name = names.pop()!;
    const dir = await known.getOrInsertComputed(
      names.join("/"),
      () => this.#descend(path, names, make),
    );
    const at = join(dir, name);
    const info = await lstatIfExists(at);
    if (await this.isPrivate(at, info ?? null)) throw isOwn(path);
    return { dir, name, info };
  }

  /** Returns the absolute path of the parent folder of `path`, which has these names. */
  async #descend(path: string, names: readonly string[], make: boolean): Promise<string> {
    let dir = this.root;
    if (await this.isPrivate(dir)) throw isOwn(path);
    for (const next of names) {
      dir = join(dir, next);
      let info = await lstatIfExists(dir);
      if (await this.isPrivate(dir, info)) throw isOwn(path);
      if (info === undefined && make) {
        await Deno.mkdir(dir, { mode: 0o755 }).catch(ignoreCode("EEXIST"));
        info = await lstatIfExists(dir);
      }
      if (info === undefined) throw missing(path);
      if (info.isSymlink) throw symlink(path);
      if (!info.isDirectory) {
        throw bad(path, `passes through ${JSON.stringify(next)}, which is a file`);
      }
    }
    return dir;
  }

  /** Whether an absolute path is private to the node, and so excluded from the folder. */
  isPrivate(at: string, info?: Deno.FileInfo | null): Promise<boolean> {
    return this.#own.has(at, info);
  }

  /**
   * Returns the absolute path and metadata of a file or folder, without following links.
   * @param path Empty for the shared folder itself.
   * @throws Like {@linkcode Folder.place}, and `invalid_argument` for a special file.
   */
  async look(
    path: string,
    known?: KnownFolders,
  ): Promise<{ readonly at: string; readonly info: Deno.FileInfo }> {
    const { dir, name, info } = path === ""
      ? await this.#rootPlace()
      : await this.place(path, false, known);
    const at = join(dir, name);
    if (info === undefined) throw missing(path);
    if (info.isSymlink) throw symlink(path);
    if (!info.isFile && !info.isDirectory) throw bad(path, "is neither a file nor a folder");
    return { at, info };
  }

  async #rootPlace(): Promise<Place> {
    return {
      dir: await this.#descend("", [], false),
      name: "",
      info: await lstatIfExists(this.root),
    };
  }

  /**
   * Opens a file for reading. @throws Like {@linkcode Folder.look}, and `invalid_argument` for a
   * folder.
   */
  async read(path: string, known?: KnownFolders): Promise<OpenFile> {
    const { at, info: before } = await this.look(path, known);
    if (!before.isFile) throw bad(path, "is not a file");
    const file = await Deno.open(at);
    return await same(file, before, path);
  }

  /**
   * The metadata of the file that a write would replace, if any. @throws Like
   * {@linkcode Folder.read}.
   */
  async replaceable(path: string, dir: string, name: string): Promise<Deno.FileInfo | undefined> {
    const info = await lstatIfExists(join(dir, name));
    if (info?.isSymlink) throw symlink(path);
    if (info?.isDirectory) {
      const message = `path: ${JSON.stringify(path)} already exists and is a folder`;
      throw new MycnetError("invalid_argument", message, { details: { reason: "is_folder" } });
    }
    if (info !== undefined && !info.isFile) throw bad(path, "already exists and is not a file");
    return info;
  }
}

/**
 * Checks that an opened file is still the one described by `before`. Closes it and throws
 * otherwise.
 */
export async function same(
  file: Deno.FsFile,
  before: Deno.FileInfo,
  path: string,
): Promise<OpenFile> {
  const info = await file.stat().catch((error) => {
    file.close();
    throw error;
  });
  if (info.isFile && info.ino === before.ino && info.dev === before.dev) {
    return { file, info, [Symbol.dispose]: () => file.close() };
  }
  file.close();
  throw symlink(path);
}

function missing(path: string): MycnetError {
  return new MycnetError(
    "not_found",
    `${JSON.stringify(path)} does not exist in the shared folder`,
  );
}

function symlink(path: string): MycnetError {
  return new MycnetError(
    "permission_denied",
    `path: ${JSON.stringify(path)} contains a symbolic link; symbolic links are not followed`,
  );
}

function isOwn(path: string): MycnetError {
  return new MycnetError(
    "permission_denied",
    `path: ${JSON.stringify(path)} is private to the node`,
  );
}

/** Returns an error handler that ignores the given error code. */
export function ignoreCode(code: string): (error: unknown) => void {
  return (error) => {
    if (codeOf(error) !== code) throw error;
  };
}

/** Converts a file system error to one that may be sent to the other node. */
export function diskError(error: unknown, path: string): unknown {
  switch (codeOf(error)) {
    case "ENOSPC":
    case "EDQUOT":
    case "EFBIG":
      return new MycnetError("too_large", `not enough disk space for ${JSON.stringify(path)}`, {
        cause: error,
      });
    case "ENAMETOOLONG":
      return bad(path, "is too long for the node's file system");
    case "EACCES":
    case "EPERM":
    case "EROFS":
      return new MycnetError(
        "permission_denied",
        `the remote node has no permission to access ${JSON.stringify(path)}`,
        { cause: error },
      );
    default:
      return error;
  }
}

// Detection of the node's private files below a shared folder.
//
// Plugins list their keys, tokens, databases and configuration in the `privatePaths` slot. A folder
// that contains such a path, or is inside one, is refused at startup. Later, each access is checked
// by path and by file identity (device and inode), which survives bind mounts, hard links and
// moves. Identities are cached for `staleMs`, so a new hard link may go unnoticed for that long.

/** How long file identities are cached. */
const staleMs = 1000;
/**
 * Maximum identities collected below one private path. Further entries stay private by their path.
 */
const maxEntries = 20_000;

/** Maps each resolved private path to the identities of all files below it. */
type IdentitiesByPath = ReadonlyMap<string, ReadonlySet<string>>;

/** Decides which files are private to the node. */
export class PrivateFiles {
  readonly #paths: () => Iterable<string>;
  readonly #now: () => number;
  #known: Promise<IdentitiesByPath> = Promise.resolve(new Map());
  #knownAtMs = -Infinity;

  /**
   * @param paths Returns the absolute private paths; called at each refresh. Default: none.
   * @param now A monotonic clock, in ms.
   */
  constructor(paths: () => Iterable<string> = () => [], now: () => number = () => 0) {
    this.#paths = paths;
    this.#now = now;
  }

  /**
   * The private path that overlaps with `root` (a resolved path), or undefined if it may be shared.
   */
  async conflict(root: string): Promise<string | undefined> {
    const places = [...(await this.#identities()).keys()];
    const found = places.find((place) => isWithin(place, root) || isWithin(root, place));
    return found ?? (await this.has(root) ? root : undefined);
  }

  /** Whether a path is private. @param info null if the file is known not to exist. */
  async has(at: string, info?: Deno.FileInfo | null): Promise<boolean> {
    const known = await this.#identities();
    if (known.size === 0) return false;
    for (const place of known.keys()) if (isWithin(at, place)) return true;
    if (info === null) return false;
    const found = info ?? await Deno.lstat(at).catch(() => undefined);
    const identity = found === undefined ? undefined : identityOf(found);
    if (identity === undefined) return false;
    return known.values().some((identities) => identities.has(identity));
  }

  #identities(): Promise<IdentitiesByPath> {
    const now = this.#now();
    if (now - this.#knownAtMs >= staleMs) {
      this.#knownAtMs = now;
      this.#known = this.#known.then((before) => gather([...this.#paths()], before));
    }
    return this.#known;
  }
}

async function gather(
  paths: readonly string[],
  before: IdentitiesByPath,
): Promise<IdentitiesByPath> {
  const known = new Map<string, ReadonlySet<string>>();
  for (const path of paths) {
    // A link to a private path is private too: replacing it would redirect the node.
    for (const at of [join(await realPath(dirname(path)), basename(path)), await realPath(path)]) {
      if (known.has(at)) continue;
      const found = await identitiesBelow(at);
      // A missing file may have been moved, so its identity stays private.
      known.set(at, found.size > 0 ? found : before.get(at) ?? found);
    }
  }
  return known;
}

async function identitiesBelow(top: string): Promise<Set<string>> {
  const identities = new Set<string>();
  const left = [top];
  while (left.length > 0 && identities.size < maxEntries) {
    const at = left.pop()!;
    try {
      const info = await Deno.lstat(at);
      if (info.isSymlink) continue;
      const identity = identityOf(info);
      if (identity === undefined) return identities;
      identities.add(identity);
      if (!info.isDirectory) continue;
      for await (const { name } of Deno.readDir(at)) left.push(join(at, name));
    } catch {
      // Missing or unreadable, so it cannot be served either.
    }
  }
  return identities;
}

/** Resolves symbolic links in the part of a path that exists. */
async function realPath(path: string): Promise<string> {
  try {
    return await Deno.realPath(path);
  } catch {
    const parent = dirname(path);
    return parent === path ? path : join(await realPath(parent), basename(path));
  }
}

function isWithin(path: string, folder: string): boolean {
  const way = relative(folder, path);
  return way === "" || (way.split(sep)[0] !== ".." && !isAbsolute(way));
}

/**
 * Identifies a file, if its file system has inodes. The creation time is included because a new file
 * may reuse the inode of a deleted one.
 */
function identityOf({ dev, ino, birthtime }: Deno.FileInfo): string | undefined {
  return ino === null ? undefined : `${dev}:${ino}:${birthtime?.getTime()}`;
}

/** The size of one read: about 0.25 ms of hashing. */
export const pieceBytes: number = 256 * 1024;

/**
 * Hashes the first `bytes` of a file (default: all) with SHA-256, in pieces so that the event loop
 * is not blocked. Also returns the number of bytes read.
 */
export async function hashFile(
  file: Deno.FsFile,
  bytes: number = Infinity,
): Promise<{ readonly hash: Hash; readonly bytes: number }> {
  const hash = createHash("sha256");
  const buffer = new Uint8Array(pieceBytes);
  await file.seek(0, Deno.SeekMode.Start);
  let done = 0;
  while (done < bytes) {
    const count = await file.read(buffer.subarray(0, Math.min(pieceBytes, bytes - done)));
    if (count === null) break;
    hash.update(buffer.subarray(0, count));
    done += count;
  }
  return { hash, bytes: done };
}
