/**
 * The folder that files are read from and written to, and nothing outside of it.
 *
 * A path is plain names with slashes in between: nothing that a file system reads as more than a
 * name. On the way down every folder must be one: a symbolic link is refused wherever it points,
 * since whoever may write files could otherwise be led out. After opening, the file is compared with
 * the one that was looked at, so that nobody swaps it in between. Other nodes cannot make links or
 * swap folders; a program of this machine that may write to the folder could swap one on the way
 * for a link between the look and the opening, which no system call of Deno's rules out. Such a
 * folder must not be declared, or the process confined to it by `--allow-read` and `--allow-write`.
 *
 * What the node keeps for itself is no part of the folder, wherever it lies: see private.ts.
 */
import { textOf } from "@mycnet/protocols/text";
import { createHash, type Hash } from "node:crypto";
import { basename, dirname, join, relative, resolve } from "node:path";
import { codeOf, MycnetError } from "../../../core/kernel/errors.ts";
import { look } from "../../shared/state_files.ts";

/** What ends the names of files that are not complete. */
export const partSuffix = ".mycnet-part";
/** The longest name of a file or folder, so that the name of its part, with 32 digits of a transfer, fits into 255 bytes. */
const maxNameBytes = 180;
const utf8 = new TextEncoder();
/** Control characters, for people who list the folder too, and what Windows takes for a slash. */
const unfit = /[\p{Cc}\\]/u;

function bad(path: string, why: string): MycnetError {
  return new MycnetError("invalid_argument", `path: ${JSON.stringify(path)} ${why}`);
}

/** The names in a path. @throws `invalid_argument`. */
export function namesOf(path: string): readonly string[] {
  if (path.startsWith("/")) {
    throw bad(path, "is absolute; use a path relative to the shared folder");
  }
  const names = path.split("/");
  for (const name of names) {
    const why = wrongIn(name);
    if (why !== undefined) throw bad(path, why);
  }
  return names;
}

/** Whether something of this name may be copied. */
export function isName(name: string): boolean {
  return !name.includes("/") && wrongIn(name) === undefined;
}

/** Whether it is the name of a file that is not complete. In any case: some file systems do not tell them apart. */
export function isPart(name: string): boolean {
  return name.toLowerCase().endsWith(partSuffix);
}

/** What is wrong with a name, said of the path that it stands in. */
function wrongIn(name: string): string | undefined {
  if (name === "" || name === "." || name === "..") {
    return 'contains an empty, "." or ".." segment';
  }
  if (unfit.test(name)) return "contains a backslash or a control character";
  if (Deno.build.os === "windows" && /[:*?"<>|]|[. ]$/.test(name)) {
    return "contains a character that is reserved on Windows";
  }
  if (utf8.encode(name).length > maxNameBytes) {
    return `contains a segment longer than ${maxNameBytes} bytes`;
  }
  if (isPart(name)) return "refers to the partial file of an unfinished transfer";
  return undefined;
}

/** An open file and what it was like at that moment. */
export interface OpenFile extends Disposable {
  readonly file: Deno.FsFile;
  readonly info: Deno.FileInfo;
}

/** A folder. */
export class Folder {
  /** Where it is, absolute and without symbolic links. */
  readonly root: string;
  readonly #own: PrivateFiles;

  private constructor(root: string, own: PrivateFiles) {
    this.root = root;
    this.#own = own;
  }

  /** @throws `config_invalid` unless it is a folder that may be shared. */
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
   * Where a path leads: its folder exists and is inside.
   * @param make whether folders on the way are made.
   * @throws `invalid_argument`, `not_found`, `permission_denied` for a symbolic link and for what is
   * the node's own.
   */
  async place(
    path: string,
    make: boolean,
  ): Promise<{ readonly dir: string; readonly name: string }> {
    const names = [...namesOf(path)];
    const name = names.pop()!;
    let dir = this.root;
    if (await this.isPrivate(dir)) throw isOwn(path);
    for (const next of names) {
      dir = join(dir, next);
      let info = await look(dir);
      if (await this.isPrivate(dir, info)) throw isOwn(path);
      if (info === undefined && make) {
        await Deno.mkdir(dir, { mode: 0o755 }).catch(unless("EEXIST"));
        info = await look(dir);
      }
      if (info === undefined) throw missing(path);
      if (info.isSymlink) throw symlink(path);
      if (!info.isDirectory) {
        throw bad(path, `passes through ${JSON.stringify(next)}, which is a file`);
      }
    }
    if (await this.isPrivate(join(dir, name))) throw isOwn(path);
    return { dir, name };
  }

  /** Whether what stands at a place is the node's own, and so no part of the folder. */
  isPrivate(at: string, info?: Deno.FileInfo): Promise<boolean> {
    return this.#own.has(at, info);
  }

  /**
   * A file or folder and what it is like, itself and not what it points to.
   * @param path empty: the folder itself.
   * @throws as {@linkcode Folder.place}; `invalid_argument` for what is neither.
   */
  async look(path: string): Promise<{ readonly at: string; readonly info: Deno.FileInfo }> {
    let at = this.root;
    if (path !== "") {
      const { dir, name } = await this.place(path, false);
      at = join(dir, name);
    } else if (await this.isPrivate(at)) throw isOwn(path);
    const info = await look(at);
    if (info === undefined) throw missing(path);
    if (info.isSymlink) throw symlink(path);
    if (!info.isFile && !info.isDirectory) throw bad(path, "is neither a file nor a folder");
    return { at, info };
  }

  /** Opens a file for reading. @throws as {@linkcode Folder.place}; `invalid_argument` for what is no file. */
  async read(path: string): Promise<OpenFile> {
    const { at, info: before } = await this.look(path);
    if (!before.isFile) throw bad(path, "is not a file");
    const file = await Deno.open(at);
    return await same(file, before, path);
  }

  /** What stands at a path now and may be replaced: a file, or nothing. @throws like {@linkcode Folder.read}. */
  async replaceable(path: string, dir: string, name: string): Promise<Deno.FileInfo | undefined> {
    const info = await look(join(dir, name));
    if (info?.isSymlink) throw symlink(path);
    if (info !== undefined && !info.isFile) throw bad(path, "already exists and is not a file");
    return info;
  }
}

/** A file, if it is still the one that was looked at. Closes it otherwise. */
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

/** Lets one kind of failure pass. */
export function unless(code: string): (error: unknown) => void {
  return (error) => {
    if (codeOf(error) !== code) throw error;
  };
}

/** Makes a name, or its absence, durable. Windows has no such thing. */
export async function syncFolder(dir: string): Promise<void> {
  if (Deno.build.os === "windows") return;
  using folder = await Deno.open(dir);
  await folder.sync();
}

/** A failure of the file system as one that the other node may hear. */
export function diskError(error: unknown, path: string): unknown {
  switch (codeOf(error)) {
    case "ENOSPC":
    case "EDQUOT":
    case "EFBIG":
      return new MycnetError("too_large", `not enough disk space for ${JSON.stringify(path)}`, {
        cause: error,
      });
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

// What the node keeps for itself, wherever it turns up below a folder that it shares.
//
// Keys, tokens, databases and the declaration are named by those who use them (the slot
// `privatePaths`). A folder that contains one of them, or lies in one, is not shared at all: that
// is told when the node starts. What comes later is looked at whenever a path is used: by its
// place, and by its identity on the disk (device and inode), which a bind mount, another name for
// a file (a hard link) or a move does not change. Identities are gathered anew when they are older
// than `staleMs`; for as long, a second name of a file that was just made may go unnoticed.

/** How old what is known may be, in ms. */
const staleMs = 1000;
/** The most entries of one path whose identity is gathered; by its place, whatever is private stays so. */
const maxEntries = 20_000;

/** What is private, by where it is (without symbolic links): the identities of all that is there. */
type IdentitiesByPath = ReadonlyMap<string, ReadonlySet<string>>;

/** Tells what is private. */
export class PrivateFiles {
  readonly #paths: () => Iterable<string>;
  readonly #now: () => number;
  #known: Promise<IdentitiesByPath> = Promise.resolve(new Map());
  #knownAtMs = -Infinity;

  /**
   * @param paths absolute; read whenever they are needed. Default: nothing is private.
   * @param now a monotonic time, in ms.
   */
  constructor(paths: () => Iterable<string> = () => [], now: () => number = () => 0) {
    this.#paths = paths;
    this.#now = now;
  }

  /** What makes a folder (without symbolic links in its path) one that must not be shared; undefined: nothing. */
  async conflict(root: string): Promise<string | undefined> {
    const places = [...(await this.#look()).keys()];
    const found = places.find((place) => isWithin(place, root) || isWithin(root, place));
    return found ?? (await this.has(root) ? root : undefined);
  }

  /** Whether what stands at a place, or would stand there, is private. */
  async has(at: string, info?: Deno.FileInfo): Promise<boolean> {
    const known = await this.#look();
    if (known.size === 0) return false;
    for (const place of known.keys()) if (isWithin(at, place)) return true;
    const found = info ?? await Deno.lstat(at).catch(() => undefined);
    const identity = found === undefined ? undefined : identityOf(found);
    if (identity === undefined) return false;
    return known.values().some((identities) => identities.has(identity));
  }

  #look(): Promise<IdentitiesByPath> {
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
    // A link to it is private as well: who could replace it would lead the node elsewhere.
    for (const at of [join(await realPath(dirname(path)), basename(path)), await realPath(path)]) {
      if (known.has(at)) continue;
      const found = await identitiesBelow(at);
      // One that is gone from its place may have been moved: it stays private.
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
      // Not there, or not to be read: then nobody gets it from here either.
    }
  }
  return identities;
}

/** A path without symbolic links, as far as it exists. */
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
  return way === "" || (!/^\.\.([/\\]|$)/.test(way) && !/^([A-Za-z]:)?[/\\]/.test(way));
}

/**
 * Identifies a file, if its file system has inodes. The creation time is included because a new file
 * may reuse the inode of a deleted one.
 */
function identityOf({ dev, ino, birthtime }: Deno.FileInfo): string | undefined {
  return ino === null ? undefined : `${dev}:${ino}:${birthtime?.getTime()}`;
}

/** What is read at a time, in bytes: about 0.25 ms of hashing. */
export const pieceBytes: number = 256 * 1024;

/**
 * Hashes the first `bytes` of a file (default all) with SHA-256, in pieces so that the event loop goes
 * on in between; the number tells how many there were.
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
