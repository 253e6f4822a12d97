/**
 * The command that starts this program again with the same imports: for the child of
 * `--supervise` and `--watch`, for a systemd unit, and for the nodes of the demo.
 */
import { resolve } from "node:path";
import { fileURLToPath } from "node:url";
import type { CliIo } from "./io.ts";
import { findProject, optionValue, unstableFlags } from "./project.ts";
import { readTextSync } from "../core/mod.ts";

/** How this program was started. */
export interface Invocation {
  /** The URL of the entry module. */
  readonly entry: string;
  /** True if that module is the user's own, which calls `runCommandLine`. */
  readonly isCustom: boolean;
  /** The launcher's process id, if it started this process. */
  readonly launcherPid?: number | undefined;
  /** What a user types to run this program again, if that is not `mycnet`. */
  readonly command?: string | undefined;
}

const nodePermissions = ["net", "read", "write", "env", "sys"] as const;

/** Options of {@linkcode nodeProgram}. */
export interface ProgramOptions {
  /** Names the project's runtime as the project does, so that it may be another at the next start. */
  readonly followsProject?: boolean;
}

/** The command line that runs this program as a node, up to the name of the command. */
export function nodeProgram(
  invocation: Invocation,
  io: Pick<CliIo, "env" | "cwd">,
  { followsProject = false }: ProgramOptions = {},
): string[] {
  if (Deno.build.standalone) return [Deno.execPath()];
  const { isCustom, launcherPid } = invocation;
  // An application may need more than a node does, and must behave alike however it is started.
  const granted = (isCustom || launcherPid !== undefined) && hasAllPermissions()
    ? ["--allow-all"]
    : nodePermissions.map((it) => `--allow-${it}`);
  const flags = resolutionFlags(io.cwd);
  const own = [...flags, ...entryOf(invocation)];
  if (isCustom || (flags.length > 0 && !followsProject)) return denoRun(granted, own);
  const inProject = projectEntry(io);
  const hasSameFlags = flags.every((it) => inProject?.includes(it));
  return denoRun(granted, inProject !== undefined && hasSameFlags ? inProject : own);
}

/** The command line that runs this program as a node of the demo. */
export function demoProgram(invocation: Invocation): string[] {
  if (Deno.build.standalone) return [Deno.execPath(), "demo"];
  const granted = ["net=127.0.0.1,127.0.0.2,127.0.0.3", "env", "read", "write", "sys=hostname"];
  return [...denoRun(granted.map((it) => `--allow-${it}`), entryOf(invocation)), "demo"];
}

function denoRun(granted: readonly string[], entry: readonly string[]): string[] {
  return [Deno.execPath(), "run", "--quiet", "--no-prompt", ...granted, ...unstableFlags, ...entry];
}

function entryOf({ entry }: Invocation): string[] {
  if (!entry.startsWith("file:")) return [entry];
  const isInstalled = entry.includes("/node_modules/");
  return [...isInstalled ? ["--node-modules-dir=manual"] : [], fileURLToPath(entry)];
}

function hasAllPermissions(): boolean {
  return [...nodePermissions, "run", "ffi"].every((name) =>
    Deno.permissions.querySync({ name } as Deno.PermissionDescriptor).state === "granted"
  );
}

function projectEntry(io: Pick<CliIo, "env" | "cwd">): readonly string[] | undefined {
  // Without full read permission, searching the parent folders would prompt for each.
  if (Deno.permissions.querySync({ name: "read" }).state !== "granted") return undefined;
  return findProject(Deno.args, io.cwd, io.env("MYCNET_CONFIG"))?.entry;
}

/**
 * The flags of this `deno run` that decide how imports resolve. Deno has no API for its own
 * flags, so they are known only on Linux and under `--allow-all`.
 */
function resolutionFlags(cwd: string): string[] {
  if (Deno.build.os !== "linux" || !hasAllPermissions()) return [];
  let words: string[];
  try {
    words = readTextSync("/proc/self/cmdline", { lossy: true }).split("\0").slice(1, -1);
  } catch {
    return [];
  }
  const flags = words.slice(0, words.length - Deno.args.length - 1);
  const files = [["--config", "-c"], ["--import-map"], ["--lock"]].flatMap((names) => {
    const value = optionValue(flags, ...names);
    if (value === undefined || value.startsWith("-")) return [];
    return [names[0], URL.canParse(value) ? value : resolve(cwd, value)];
  });
  if (files.length === 0) return [];
  const switches = /^--(no-lock|frozen(-lockfile)?|cached-only|node-modules-dir|vendor)(=|$)/;
  return [...files, ...flags.filter((it) => switches.test(it))];
}
