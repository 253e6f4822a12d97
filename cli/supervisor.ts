/**
 * `mycnet node --supervise`: a small parent process that restarts the node, for use without systemd
 * or Kubernetes.
 *
 * - Exit code 75 restarts the node at once, and a crash restarts it with exponential backoff. A
 *   clean stop is final.
 * - A node that keeps failing at start-up, as with an invalid configuration, is given up after a
 *   few attempts.
 * - Each stop request is forwarded once. The child has its own process group, because Ctrl-C would
 *   otherwise reach it twice, which means "exit immediately".
 * - The child's standard input is a pipe that the parent never writes to. It closes even if the
 *   parent is killed, and the child then stops.
 */
import { existsSync } from "node:fs";
import { backoffMs, type Host, MycnetError, textOf } from "../core/mod.ts";
import type { CliIo } from "./io.ts";
import { exitCodes } from "./output.ts";

/** Tells the child that it is supervised. */
const supervisedVariable = "MYCNET_SUPERVISED";
/** The files that Docker and Podman create in each container. */
const containerMarkers = ["/.dockerenv", "/run/.containerenv"];
/** A run shorter than this counts as a failed start, in ms. */
const minUptimeMs = 10_000;
/** The number of consecutive failed starts after which the supervisor gives up. */
const maxFailedStarts = 5;
/** How long a child has to exit after a second request to stop, in ms. */
const killMs = 1500;
const restartBackoff = { initial: 1000, cap: 30_000, least: 0.5 };
/** Exit codes that cause no restart: an intended stop, or an error that would recur. */
const finalExitCodes: readonly number[] = [exitCodes.ok, exitCodes.usage, exitCodes.interrupted];

/**
 * Whether a supervisor restarts this process after exit code 75.
 * @param pid the id of this process.
 */
export function isSupervised(env: CliIo["env"], pid: number): boolean {
  const said = env(supervisedVariable);
  if (said !== undefined) return said !== "" && said !== "0";
  if (env("KUBERNETES_SERVICE_HOST") !== undefined) return true;
  // All descendants of a systemd unit inherit INVOCATION_ID, including terminals. Newer versions
  // also name the unit's main process.
  const own = env("SYSTEMD_EXEC_PID");
  return env("INVOCATION_ID") !== undefined && (own === undefined || own === `${pid}`);
}

/**
 * Whether this process was started with `docker exec` or the like, in a container that restarts with
 * its node. Such a process inherits the node's environment, and ends with the container.
 * @param pid the id of this process.
 */
export function isInNodeContainer(env: CliIo["env"], pid: number): boolean {
  if (pid === 1 || !isSupervised(env, pid)) return false;
  return env("KUBERNETES_SERVICE_HOST") !== undefined || containerMarkers.some(existsSync);
}

/** The dependencies of a supervisor. */
export interface Supervision {
  /** The child's command line. It must stop when its standard input ends. It is read at each start. */
  readonly command: readonly string[];
  /** Variables that the child gets besides this process's. */
  readonly env?: Readonly<Record<string, string>>;
  readonly host: Pick<Host, "now" | "sleep" | "random">;
  /** Resolves at the next request to stop. */
  readonly asked: () => Promise<unknown>;
  /** Prints a status message. */
  readonly note: (text: string) => void;
  /** Reads a child's piped output until it ends. Without it, the child inherits the output. */
  readonly readOutput?: (child: Deno.ChildProcess) => Promise<void>;
}

/**
 * Passes each request to stop on to the child, until disposed of. A second one means "at once", so
 * a child whose event loop is blocked is killed soon after it.
 */
export function forwardStopRequests(
  { host, asked }: Pick<Supervision, "host" | "asked">,
  child: () => Deno.ChildProcess | undefined,
  onRequest: () => void,
): Disposable {
  const done = new AbortController();
  void (async () => {
    for (let requests = 1; !done.signal.aborted; requests++) {
      await asked();
      onRequest();
      signalChild(child());
      if (requests !== 2) continue;
      host.sleep(killMs, done.signal).then(() => signalChild(child(), "SIGKILL"), () => {});
    }
  })();
  return { [Symbol.dispose]: () => done.abort() };
}

/**
 * Runs and restarts a command, and returns its final exit code. @throws `internal` when it gives
 * up.
 */
export async function supervise(supervision: Supervision): Promise<number> {
  const { host, asked, note } = supervision;
  const stopping = new AbortController();
  let child: Deno.ChildProcess | undefined;
  using _requests = forwardStopRequests({ host, asked }, () => child, () => stopping.abort());
  let short = 0;
  while (!stopping.signal.aborted) {
    const sinceMs = host.now();
    const { code, signal, how } = await runOnce(supervision, (it) => void (child = it));
    const restarts = code === exitCodes.restart;
    if (stopping.signal.aborted) return restarts ? exitCodes.ok : code;
    if (signal === null && finalExitCodes.includes(code)) return code;
    if (restarts) {
      note("Restarting the node on request.");
      continue;
    }
    short = host.now() - sinceMs < minUptimeMs ? short + 1 : 0;
    if (short >= maxFailedStarts) {
      const message = `the node exited ${short} times shortly after starting, last with ${how}`;
      throw new MycnetError("internal", message, {
        remedy: "Fix the error shown above, and start the node again.",
      });
    }
    const waitMs = backoffMs(restartBackoff, Math.max(0, short - 1), host.random());
    note(`The node stopped (${how}). Restarting in ${(waitMs / 1000).toFixed(1)} s.`);
    await host.sleep(waitMs, stopping.signal).catch(() => {});
  }
  return exitCodes.interrupted;
}

/** Runs a command once, and returns its exit status with a description. */
export async function runOnce(
  { command, env, readOutput }: Supervision,
  started: (child: Deno.ChildProcess) => void,
): Promise<Pick<Deno.CommandStatus, "code" | "signal"> & { readonly how: string }> {
  let child: Deno.ChildProcess;
  try {
    child = start(command, env, readOutput === undefined ? "inherit" : "piped");
  } catch (error) {
    if (error instanceof MycnetError) throw error;
    // Transient: the program is being replaced, or the machine is short of memory.
    return { code: exitCodes.failed, signal: null, how: textOf(error) };
  }
  started(child);
  await readOutput?.(child);
  const { code, signal } = await child.status;
  await child.stdin.close().catch(() => {});
  return { code, signal, how: signal ?? `exit code ${code}` };
}

function start(
  [program, ...args]: readonly string[],
  env: Supervision["env"],
  output: "inherit" | "piped",
): Deno.ChildProcess {
  try {
    return new Deno.Command(program, {
      args,
      env: { ...env, [supervisedVariable]: "1" },
      stdin: "piped",
      stdout: output,
      stderr: output,
      detached: true,
    }).spawn();
  } catch (cause) {
    if (!(cause instanceof Deno.errors.NotCapable)) throw cause;
    throw new MycnetError(
      "permission_denied",
      "supervising a node requires permission to start a process",
      {
        cause,
        remedy: "Add --allow-run. The child process gets only the permissions that a node needs.",
      },
    );
  }
}

/** Sends a signal to a child, unless it has exited. */
export function signalChild(
  child: Deno.ChildProcess | undefined,
  signal: Deno.Signal = "SIGTERM",
): void {
  try {
    child?.kill(signal);
  } catch {
    // The child has already exited.
  }
}

/** Terminates processes that the application left behind, in the child's process group. */
export function endGroup(child: Deno.ChildProcess | undefined): void {
  try {
    if (child !== undefined) Deno.kill(-child.pid, "SIGTERM");
  } catch {
    // The group is empty.
  }
}
