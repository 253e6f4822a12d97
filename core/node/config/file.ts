/**
 * Finds, reads and watches a node's configuration file.
 *
 * The search order is: the given path, `MYCNET_CONFIG`, the nearest deno.json or deno.jsonc with a
 * `mycnet` key from the working directory upward, and the deno.json embedded in an executable. The
 * file is JSON with comments, and only its `mycnet` key is used. Syntax errors name the line and
 * column.
 *
 * `MYCNET_CONFIG_OVERLAY` names a second file, which a deployment applies over the project's.
 */
import { dirname, join, resolve } from "node:path";
import { fileURLToPath } from "node:url";
import {
  FileWatch,
  type Host,
  isRecord,
  MycnetError,
  nearest,
  parseJsonc,
  readEnvIfAllowed,
  readEnvIfGranted,
  readText,
  textOf,
  type Timer,
} from "../../mod.ts";

/** A configuration file as read. */
export interface ConfigFile {
  /** Absolute path. */
  readonly path: string;
  /** The value of its `mycnet` key, not yet checked. */
  readonly value: unknown;
  /** The text of the whole file, to detect changes. */
  readonly text: string;
  /** The file that was applied over it, which `value` includes. */
  readonly overlay?: ConfigFile;
  /** With an overlay: the value before it was applied. */
  readonly base?: unknown;
}

/** The file names tried in each folder. */
const names = ["deno.json", "deno.jsonc"];

/**
 * The `mycnet` key of a text, or undefined if there is none.
 * @throws `config_unreadable` when the text is not JSON with comments, `config_invalid` for a
 * key that no object can have.
 */
export async function parseConfigText(text: string, path: string): Promise<unknown> {
  return (await parseKeys(text, path)).mycnet;
}

/** Returns all top-level keys of a text, with their values. */
async function parseKeys(text: string, path: string): Promise<Record<string, unknown>> {
  const whole = await parseJsonc(text, path);
  return isRecord(whole) ? whole : {};
}

/** In a file without a `mycnet` key, finds the key that was probably meant to be it. */
async function misspeltKey({ text, path }: ConfigFile): Promise<string | undefined> {
  const keys = Object.keys(await parseKeys(text, path));
  return keys.find((key) => nearest(key, ["mycnet"]) !== undefined);
}

/**
 * Reads and parses a file. Its value is undefined if it has no `mycnet` key.
 * @throws a `MycnetError` for its content, and the file system's error if it cannot be read.
 */
export async function loadConfigFile(path: string): Promise<ConfigFile> {
  const text = await readText(path);
  const value = await parseConfigText(text, path);
  return { path, value, text };
}

/** Reads one file, which must have a `mycnet` key. */
export async function readConfig(path: string): Promise<ConfigFile> {
  const absolute = resolve(path);
  const file = await loadConfigFile(absolute).catch((error) => {
    if (error instanceof MycnetError) throw error;
    const why = error instanceof Deno.errors.NotFound
      ? "does not exist"
      : `cannot be read: ${textOf(error)}`;
    throw new MycnetError("config_unreadable", `${absolute} ${why}`, { cause: error });
  });
  if (file.value === undefined) {
    const key = await misspeltKey(file);
    const hint = key === undefined ? "" : `; rename ${JSON.stringify(key)}`;
    throw new MycnetError("config_unreadable", `${absolute} has no "mycnet" key${hint}`);
  }
  return file;
}

/** Returns the nearest file with a `mycnet` key, from `folder` upward. */
async function searchUpward(folder: string): Promise<ConfigFile | undefined> {
  for (let at = resolve(folder);; at = dirname(at)) {
    for (const name of names) {
      const file = await loadConfigFile(join(at, name)).catch((error) => {
        if (error instanceof MycnetError) throw error;
        return undefined; // Missing or unreadable: try the parent folder.
      });
      if (file === undefined) continue;
      if (file.value !== undefined) return file;
      const key = await misspeltKey(file);
      if (key === undefined) continue;
      const message = `${file.path}: unknown key ${JSON.stringify(key)}, did you mean "mycnet"?`;
      throw new MycnetError("config_invalid", message, {
        remedy: 'Rename it to "mycnet". To turn it off, give it a name that is not similar.',
      });
    }
    if (dirname(at) === at) return undefined;
  }
}

/**
 * Finds and reads the configuration, with its overlay.
 * @param given a path that overrides the search.
 * @param cwd where the search starts. Default: the working directory.
 */
export async function findConfig(
  given: string | undefined,
  cwd: string = Deno.cwd(),
): Promise<ConfigFile | undefined> {
  const file = await findBase(given, cwd);
  const path = readEnvIfGranted("MYCNET_CONFIG_OVERLAY");
  if (!path) return file;
  const overlay = await readConfig(resolve(cwd, path));
  if (!isRecord(overlay.value)) {
    throw new MycnetError("config_invalid", `${overlay.path}: mycnet: must be an object`);
  }
  const base = file?.value;
  return { ...file ?? overlay, value: mergePatch(base, overlay.value), overlay, base };
}

/** JSON Merge Patch (RFC 7396): objects merge key by key, null deletes, and all else replaces. */
function mergePatch(target: unknown, patch: unknown): unknown {
  if (!isRecord(patch)) return patch;
  const merged = new Map(Object.entries(isRecord(target) ? target : {}));
  for (const [key, value] of Object.entries(patch)) {
    if (value === null) merged.delete(key);
    else merged.set(key, mergePatch(merged.get(key), value));
  }
  return Object.fromEntries(merged);
}

async function findBase(
  given: string | undefined,
  cwd: string,
): Promise<ConfigFile | undefined> {
  const named = given ?? readEnvIfAllowed("MYCNET_CONFIG");
  if (named !== undefined) return await readConfig(resolve(cwd, named));
  const found = await searchUpward(cwd);
  if (found !== undefined || !Deno.build.standalone) return found;
  return await searchUpward(dirname(fileURLToPath(Deno.mainModule)));
}

// Watching: detects a changed file, or a `mycnet` key that was added to a nearer or first file.
//
// File events are debounced, because editors cause bursts. Polling catches changes that cause no
// event, such as a new file, a swapped symlink or a network file system. A missing or half-written
// file changes nothing, and is reported only if it stays so. Writing in place truncates the file
// first, and a busy disk leaves it empty for many readings.

/** How long events must have been quiet, in ms. */
const settleMs = 100;
/** How long a file must stay unreadable before that is reported, in ms. */
export const confirmMs = 1000;
/** How often the file is read, in ms; five times less often while it is watched and quiet. */
const rereadMs = 3000;

/** The files to watch. One that may not be read is left out, so that the user is not prompted. */
function watchedPaths(file: ConfigFile | undefined, expected: string): string[] {
  if (file !== undefined) return [...new Set([file.path, file.overlay?.path ?? file.path])];
  const { state } = Deno.permissions.querySync({ name: "read", path: expected });
  return state === "granted" ? [expected] : [];
}

/** What {@linkcode watchConfig} follows. */
export interface WatchedConfig {
  /** The file found last, if any. */
  readonly file: ConfigFile | undefined;
  /** The absolute path at which a first file is expected. */
  readonly expected: string;
  /** Looks for the file again. */
  find(): Promise<ConfigFile | undefined>;
}

/**
 * Watches until disposed. `failed` is called once for each distinct error. `changed` is called for
 * each new text, and after an error has been fixed.
 */
export function watchConfig(
  host: Host,
  { file, expected, find }: WatchedConfig,
  changed: (file: ConfigFile) => void,
  failed: (error: Error) => void,
): AsyncDisposable {
  let last = file;
  let lastFailure = "";
  /** A failure that is not reported yet, and the timer of the reading that will confirm it. */
  let suspected: { readonly message: string; readonly timer: Timer } | undefined;
  let ended = false;
  let settle: Timer | undefined;
  let reading: Promise<void> = Promise.resolve();

  const clearSuspicion = () => {
    suspected?.timer[Symbol.dispose]();
    suspected = undefined;
  };
  const suspect = (message: string) => {
    clearSuspicion();
    const timer: Timer = host.after(confirmMs, () => reread(timer));
    suspected = { message, timer };
  };
  /** @param cause the timer that asked for this reading, if it is to confirm a failure. */
  const read = async (cause?: Timer) => {
    await watch.renew(watchedPaths(last, expected));
    try {
      const now = await find();
      // If the file is gone, report that instead of switching to one in a parent folder.
      if (last !== undefined && now?.path !== last.path) await readConfig(last.path);
      const isFixed = lastFailure !== ""; // Report the fix even if the text is the old one.
      lastFailure = "";
      clearSuspicion();
      if (ended || now === undefined) return;
      const isSame = now.text === last?.text && now.overlay?.text === last.overlay?.text;
      if (!isFixed && now.path === last?.path && isSame) return;
      last = now;
      changed(now);
    } catch (error) {
      const { message } = error as Error;
      if (ended || message === lastFailure) return clearSuspicion();
      if (message !== suspected?.message) return suspect(message);
      if (cause !== suspected.timer) return;
      clearSuspicion();
      lastFailure = message;
      failed(error as Error);
    }
  };
  const reread = (cause?: Timer) => reading = reading.then(() => read(cause));
  const soon = () => {
    settle?.[Symbol.dispose]();
    settle = host.after(settleMs, () => reread());
  };

  let quietBeats = 0;
  const watch = new FileWatch(watchedPaths(file, expected), () => {
    quietBeats = 0;
    soon();
  });
  const timer = host.every(rereadMs, () => {
    if (!watch.isActive || ++quietBeats < 5 || quietBeats % 5 === 0) reread();
  });

  return {
    async [Symbol.asyncDispose]() {
      ended = true;
      timer[Symbol.dispose]();
      settle?.[Symbol.dispose]();
      clearSuspicion();
      await watch[Symbol.asyncDispose]();
      await reading;
    },
  };
}
