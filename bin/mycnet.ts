/**
 * The `mycnet` command. It starts Deno on the project's copy of the runtime, or on this copy
 * outside a project, and passes on signals and the exit code.
 *
 * npm installs a bundle of this file, which Node runs; `deno install --global` installs the file
 * itself. Neither has an import map, so it imports only `node:` modules and files that do the same.
 */
import { spawn } from "node:child_process";
import { existsSync, realpathSync } from "node:fs";
import { createRequire } from "node:module";
import { totalmem } from "node:os";
import process from "node:process";
import { fileURLToPath } from "node:url";
import { launcherVariable, signalCopyMs } from "../cli/launcher_constants.ts";
import { missingMemoryEnvironment } from "../cli/memory_flags.ts";
import { findProject, unstableFlags } from "../cli/project.ts";
import { exitOnOldDeno } from "../core/kit/deno_version.ts";

const forwardedSignals = ["SIGINT", "SIGTERM", "SIGHUP", "SIGQUIT"] as const;
/** How long the child has to exit after a second request; longer than a supervisor gives its own. */
const killMs = 3000;
const args = process.argv.slice(2);

function fail(message: string): never {
  console.error(`error: ${message}`);
  process.exit(1);
}

/** The Deno that runs this file, or the one that npm installed for the runtime at `entry`. */
function denoExecutable(entry: string): string {
  if (typeof Deno !== "undefined") {
    exitOnOldDeno();
    return Deno.execPath();
  }
  const from = existsSync(entry) ? realpathSync(entry) : fileURLToPath(import.meta.url);
  try {
    // The `deno` package's own command passes on no signal. This returns the path of its executable,
    // also where npm has run no install script.
    return createRequire(from)("deno/install_api.cjs").runInstall();
  } catch (error) {
    const [reason] = (error as Error).message.split("\n");
    const [folder] = from.split(/[\\/](?:node_modules|dist[\\/]npm)[\\/]/);
    fail(`Deno is missing (${reason}). Run \`npm install --include=optional\` in ${folder}.`);
  }
}

/** The entry module of this copy, with the flags that it needs. */
function ownEntry(): readonly string[] {
  const isSource = import.meta.url.endsWith(".ts");
  const entry = fileURLToPath(new URL(isSource ? "../mod.ts" : "../mod.js", import.meta.url));
  // A global installation has no package.json above it that would tell Deno about node_modules.
  return isSource ? [entry] : ["--node-modules-dir=manual", entry];
}

function entry(): readonly string[] {
  // Where an import map names the npm package, Deno runs its `bin`, which is this file again.
  if (process.env[launcherVariable] === String(process.ppid)) return ownEntry();
  const project = findProject(args, process.cwd(), process.env.MYCNET_CONFIG);
  if (project === undefined) return ownEntry();
  return project.entry ??
    fail(`@mycnet/runtime is not installed in ${project.folder}. Run \`npm install\` there.`);
}

/** The limit of the container or systemd unit, if there is one. */
function memoryLimit(): number | undefined {
  const bytes = process.constrainedMemory?.() ?? 0;
  return bytes > 0 && bytes < totalmem() ? bytes : undefined;
}

const program = entry();
const child = spawn(
  denoExecutable(program.at(-1)!),
  ["run", "--quiet", "--allow-all", ...unstableFlags, ...program, ...args],
  {
    stdio: "inherit",
    env: {
      ...process.env,
      ...missingMemoryEnvironment(memoryLimit(), process.env),
      DENO_NO_UPDATE_CHECK: "1",
      [launcherVariable]: String(process.pid),
    },
  },
);

function send(signal: string): void {
  try {
    // Not child.kill(): after it, Deno reports the signal in place of the child's exit code.
    process.kill(child.pid!, signal);
  } catch {
    // The child has exited.
  }
}

let firstStopMs: number | undefined;
for (const signal of forwardedSignals) {
  process.on(signal, () => {
    send(signal);
    if (signal !== "SIGINT" && signal !== "SIGTERM") return;
    const nowMs = performance.now();
    // A second request means "at once", which a blocked event loop cannot act on.
    if (nowMs - (firstStopMs ??= nowMs) > signalCopyMs) setTimeout(() => send("SIGKILL"), killMs);
  });
}
child.on("error", (error) => fail(`Cannot start Deno: ${error.message}`));
child.on("exit", (code, signal) => {
  if (signal === null) process.exit(code ?? 1);
  process.removeAllListeners(signal);
  process.kill(process.pid, signal);
  process.exit(1);
});
