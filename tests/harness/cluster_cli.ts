/** The command line against a {@linkcode TestCluster}, without the cost of starting a process. */
import { cli, FakeIo } from "../../cli/fakes.ts";
import type { TestCluster } from "./cluster.ts";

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
