/**
 * What changes for the command line when the launcher (bin/mycnet.ts) is its parent process.
 *
 * - Ctrl-C arrives more than once: from the terminal, from the launcher, and by way of `npx`. A
 *   second signal means "stop at once", so these copies must count as one.
 * - The launcher cannot pass on SIGKILL. Its death counts as SIGTERM, so that no orphan keeps the
 *   ports and the state folder.
 */
import type { Host } from "../core/mod.ts";
import type { CliIo, CliSignal } from "./io.ts";
import { launcherVariable, signalCopyMs } from "./launcher_constants.ts";

/** How often to check that the launcher is alive, in ms. */
const parentCheckMs = 1000;

/** The launcher's process id, if it started this process. Children of this process do not inherit it. */
export function takeLauncherPid(io: Pick<CliIo, "env">): number | undefined {
  const pid = io.env(launcherVariable);
  if (!pid) return undefined;
  Deno.env.delete(launcherVariable);
  return Number(pid);
}

/**
 * `onSignal` for a process that the launcher started.
 * @param isLauncherAlive tells whether the launcher is still the parent process.
 */
export function launchedSignals(
  onSignal: CliIo["onSignal"],
  host: Pick<Host, "now" | "every">,
  isLauncherAlive: () => boolean,
): CliIo["onSignal"] {
  return (handler) => {
    const undo = new DisposableStack();
    let last: { readonly signal: CliSignal; readonly atMs: number } | undefined;
    undo.use(onSignal((signal) => {
      if (signal === last?.signal && host.now() - last.atMs < signalCopyMs) return;
      last = { signal, atMs: host.now() };
      handler(signal);
    }));
    const check = undo.use(host.every(parentCheckMs, () => {
      if (isLauncherAlive()) return;
      check[Symbol.dispose]();
      // A launcher that dies during a graceful stop must not cut it short.
      if (last === undefined || last.signal === "SIGHUP") handler("SIGTERM");
    }));
    return undo;
  };
}
