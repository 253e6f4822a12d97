/**
 * The command line in this process, which saves a CPU second for each command. `startMycnet` is for
 * what only a process shows, such as signals, pipes and permissions.
 */
import { cli, FakeIo } from "../../cli/fakes.ts";
import type { TestCluster } from "./cluster.ts";

/** What a command has printed, and its exit code. */
export interface EndedCommand {
  readonly code: number;
  readonly stdout: readonly string[];
  readonly stderr: readonly string[];
}

function linesOf(text: string): string[] {
  return text === "" ? [] : text.replace(/\n$/, "").split("\n");
}

/** Runs `mycnet` to its end. */
export async function runMycnet(args: readonly string[], cwd = Deno.cwd()): Promise<EndedCommand> {
  const { code, out, err } = await cli(args, Object.assign(new FakeIo(), { cwd }));
  return { code, stdout: linesOf(out), stderr: linesOf(err) };
}

/** Runs `mycnet` against a node. Returns the exit code, a space, and all that was printed. */
export async function mycnetAt(
  cluster: TestCluster,
  node: string,
  ...args: readonly string[]
): Promise<string> {
  const io = Object.assign(new FakeIo(), { cwd: cluster.folder });
  const where = ["--state-dir", cluster.stateDir, "--node", node];
  const { code, out, err } = await cli([...args, ...where], io);
  return `${code} ${out}${err}`;
}
