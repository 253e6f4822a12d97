/**
 * `mycnet node --watch`: runs the node as a child, and restarts it gracefully when a source file
 * changes. Deno's own `--watch` is not used, because its process ignores SIGTERM once the program
 * in it has exited.
 */
import type { Host } from "../core/kernel/host.ts";
import { exitCodes } from "./output.ts";
import { workspaceRoot } from "./project.ts";
import { watchSources } from "./source_files.ts";
import { forwardStopRequests, runOnce, signalChild, type Supervision } from "./supervisor.ts";

/** Editors write a file in several steps; a restart waits this long for the rest, in ms. */
const settleMs = 100;
/** How long a node has to stop before a restart kills it, in ms. */
const stopTimeoutMs = 10_000;

/** The options of {@linkcode watch}. */
export interface WatchOptions extends Supervision {
  readonly host: Supervision["host"] & Pick<Host, "after">;
  /** The project's folder. Its source files are watched, and those of its workspace. */
  readonly folder: string;
}

/** Runs a command again after each change, until asked to stop. Returns its last exit code. */
export async function watch({ command, folder, host, asked, note }: WatchOptions): Promise<number> {
  let child: Deno.ChildProcess | undefined;
  let isStopping = false;
  let wake = () => {};
  using _requests = forwardStopRequests({ host, asked }, () => child, () => {
    isStopping = true;
    wake();
  });
  while (true) {
    const woken = Promise.withResolvers<void>();
    wake = woken.resolve;
    using sources = watchSources(workspaceRoot(folder), folder);
    const running = runOnce(command, (it) => void (child = it)).finally(() => endGroup(child));
    let changed = await Promise.race([sources.changed, running.then(() => undefined)]);
    if (changed === undefined && !isStopping) {
      const { code, how } = await running;
      if (code === exitCodes.restart) continue;
      note(`The node stopped (${how}). It restarts when a source file changes.`);
      changed = await Promise.race([sources.changed, woken.promise.then(() => undefined)]);
    }
    if (!isStopping) {
      note(`${changed} changed. Restarting the node.`);
      signalChild(child);
      using _deadline = host.after(stopTimeoutMs, () => signalChild(child, "SIGKILL"));
      await Promise.all([running, host.sleep(settleMs)]);
    }
    if (isStopping) return (await running).code;
  }
}

/** Terminates processes that the application left behind, in the child's process group. */
function endGroup(child: Deno.ChildProcess | undefined): void {
  try {
    if (child !== undefined) Deno.kill(-child.pid, "SIGTERM");
  } catch {
    // The group is empty.
  }
}
