/** Edits the `mycnet` key of a deno.json, preserving comments, order and indentation. */
import { applyEdits, modify, parse } from "jsonc-parser";
import { dirname, join, resolve } from "node:path";
import { MycnetError, textOf } from "../core/mod.ts";
import { loadConfigFile } from "../core/node/config/file.ts";
import type { CliIo } from "./io.ts";
import { configOf } from "./state_folder.ts";

/** A configuration file, which need not exist yet. */
export interface EditableConfig {
  /** Absolute. */
  readonly path: string;
  /** Its text; undefined if the file does not exist yet. */
  readonly text: string | undefined;
  /** The value of its `mycnet` key; undefined without one. */
  readonly value: unknown;
}

/** One setting under the `mycnet` key. */
export interface Setting {
  /** Keys from `mycnet` inwards, e.g. `["node", "id"]`. */
  readonly path: readonly string[];
  readonly value: unknown;
}

async function loadIfExists(path: string): Promise<EditableConfig | undefined> {
  try {
    return await loadConfigFile(path);
  } catch (error) {
    if (error instanceof Deno.errors.NotFound) return undefined;
    if (error instanceof MycnetError) throw error;
    throw new MycnetError("config_unreadable", `${path}: ${textOf(error)}`, {
      cause: error,
      ...error instanceof Deno.errors.NotCapable &&
        { remedy: "Run the command with `deno run --allow-all`." },
    });
  }
}

/**
 * Returns the file to edit: the given one, or the nearest with a `mycnet` key, or the working
 * directory's deno.json, which need not exist.
 */
export async function editableConfig(
  io: CliIo,
  given: string | undefined,
): Promise<EditableConfig> {
  if (given === undefined) {
    const found = await configOf(io, undefined);
    // An overlay belongs to the deployment, so only the file beneath it is edited.
    if (found !== undefined && found.path !== found.overlay?.path) {
      return found.overlay === undefined ? found : await loadConfigFile(found.path);
    }
  }
  const candidates = given === undefined ? ["deno.json", "deno.jsonc"] : [given];
  for (const name of candidates) {
    const file = await loadIfExists(resolve(io.cwd, name));
    if (file !== undefined) return file;
  }
  return { path: resolve(io.cwd, candidates[0]), text: undefined, value: undefined };
}

/** Detects spaces or tabs from the first indented line. */
function indentation(text: string): { readonly insertSpaces: boolean; readonly tabSize: number } {
  const indent = /^([ \t]+)\S/m.exec(text)?.[1] ?? "  ";
  return { insertSpaces: !indent.startsWith("\t"), tabSize: Math.min(indent.length, 8) };
}

/** Applies settings to a file's text. Values that are already equal are not touched. */
export function withSettings(text: string, settings: readonly Setting[]): string {
  return withKeys(text, settings.map(({ path, value }) => ({ path: ["mycnet", ...path], value })));
}

/** Like `withSettings`, for paths that start at the top of the file. */
export function withKeys(text: string, settings: readonly Setting[]): string {
  const start = text.trim() === "" ? "{}\n" : text;
  const formattingOptions = {
    ...indentation(start),
    eol: start.includes("\r\n") ? "\r\n" : "\n",
  };
  return settings.reduce((now, { path, value }) => {
    // deno-lint-ignore no-explicit-any -- JSON of any shape, read by a path.
    const present = path.reduce((at: any, key) => at?.[key], parse(now));
    if (JSON.stringify(present) === JSON.stringify(value)) return now;
    return applyEdits(now, modify(now, [...path], value, { formattingOptions }));
  }, start);
}

/** Writes a configuration file atomically, keeping its mode, and under `sudo` its owner. */
export async function writeConfig(path: string, text: string): Promise<void> {
  await Deno.mkdir(dirname(path), { recursive: true });
  // Follow a symbolic link, so that its target is written and the link survives.
  const target = await Deno.realPath(path).catch(() => path);
  const before = await Deno.stat(target).catch(() => undefined);
  const mode = before?.mode ?? undefined;
  const draft = join(dirname(target), `.${Deno.pid}.mycnet.tmp`);
  try {
    await Deno.writeTextFile(draft, text, mode === undefined ? {} : { mode: mode & 0o777 });
    // Only root may give a file away.
    if (before?.uid) await Deno.chown(draft, before.uid, before.gid).catch(() => {});
    await Deno.rename(draft, target);
  } catch (error) {
    await Deno.remove(draft).catch(() => {});
    throw new MycnetError(
      "config_unreadable",
      `cannot write ${path}: ${textOf(error)}`,
      {
        cause: error,
      },
    );
  }
}
