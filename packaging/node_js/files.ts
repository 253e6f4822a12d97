/** Deno's functions for files. Each export is a member of `Deno`. */
import { EventEmitter, on } from "node:events";
import fs from "node:fs";
import promises from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { infoOf, OpenFile } from "./open_file.ts";

export const SeekMode = { Start: 0 };

export const { chmod, mkdir, realpath: realPath, rename, utimes: utime } = promises;
export const { mkdirSync, renameSync, unlinkSync: removeSync } = fs;

function flagsOf(options: Deno.OpenOptions): number {
  const { O_APPEND, O_CREAT, O_EXCL, O_RDONLY, O_RDWR, O_TRUNC, O_WRONLY } = fs.constants;
  let flags = O_RDONLY;
  if (options.write || options.append) flags = options.read ? O_RDWR : O_WRONLY;
  if (options.append) flags |= O_APPEND;
  if (options.create) flags |= O_CREAT;
  if (options.createNew) flags |= O_CREAT | O_EXCL;
  if (options.truncate) flags |= O_TRUNC;
  return flags;
}

export async function open(path: string, options: Deno.OpenOptions = {}): Promise<OpenFile> {
  return new OpenFile(path, await promises.open(path, flagsOf(options), options.mode));
}

export function openSync(
  path: string,
  options: Deno.OpenOptions = {},
): Pick<Deno.FsFile, "syncSync" | "close"> & Disposable {
  const descriptor = fs.openSync(path, flagsOf(options), options.mode);
  const close = (): void => fs.closeSync(descriptor);
  return { syncSync: () => fs.fsyncSync(descriptor), close, [Symbol.dispose]: close };
}

/** The result is no `Buffer`, whose `slice` would not copy. */
export async function readFile(path: string, options?: Deno.ReadFileOptions): Promise<Uint8Array> {
  return new Uint8Array(await promises.readFile(path, options ?? {}));
}

export function readFileSync(path: string): Uint8Array {
  return new Uint8Array(fs.readFileSync(path));
}

export function writeFile(
  path: string,
  data: Uint8Array | string,
  { append, createNew, mode }: Deno.WriteFileOptions = {},
): Promise<void> {
  const flag = (append ? "a" : "w") + (createNew ? "x" : "");
  return promises.writeFile(path, data, { flag, mode });
}

export const writeTextFile = writeFile;

export async function stat(path: string): Promise<Deno.FileInfo> {
  return infoOf(await promises.stat(path));
}

export async function lstat(path: string): Promise<Deno.FileInfo> {
  return infoOf(await promises.lstat(path));
}

export function statSync(path: string): Deno.FileInfo {
  return infoOf(fs.statSync(path));
}

export async function* readDir(path: string): AsyncIterable<Deno.DirEntry> {
  for await (const entry of await promises.opendir(path)) {
    yield {
      name: entry.name,
      isFile: entry.isFile(),
      isDirectory: entry.isDirectory(),
      isSymlink: entry.isSymbolicLink(),
    };
  }
}

export async function remove(path: string, { recursive }: Deno.RemoveOptions = {}): Promise<void> {
  if (recursive) await promises.rm(path, { recursive });
  else if ((await promises.lstat(path)).isDirectory()) await promises.rmdir(path);
  else await promises.unlink(path);
}

export function makeTempDir(options: Deno.MakeTempOptions = {}): Promise<string> {
  return promises.mkdtemp(join(options.dir ?? tmpdir(), options.prefix ?? "tmp"));
}

export async function makeTempFile(options: Deno.MakeTempOptions = {}): Promise<string> {
  const { dir = tmpdir(), prefix = "", suffix = "" } = options;
  const path = join(dir, prefix + crypto.randomUUID() + suffix);
  await writeFile(path, "", { createNew: true, mode: 0o600 });
  return path;
}

/** Reports each change of the files as `modify`. */
export function watchFs(paths: string[]): AsyncIterable<{ kind: string }> & { close(): void } {
  const emitter = new EventEmitter();
  const changes = on(emitter, "change", { close: ["close"] });
  using watchers = new DisposableStack();
  for (const path of paths) {
    const watcher = watchers.adopt(fs.watch(path), (it) => it.close());
    watcher.on("change", () => emitter.emit("change"));
    watcher.on("error", (error) => emitter.emit("error", error));
  }
  const watching = watchers.move();
  return {
    async *[Symbol.asyncIterator]() {
      using _watching = watching;
      for await (const _ of changes) yield { kind: "modify" };
    },
    close() {
      watching.dispose();
      emitter.emit("close");
    },
  };
}
