/** Finds the programs that run containers, which `tests/ci/install.sh --extended` unpacks. */
import { existsSync } from "node:fs";
import { toolsFolder } from "../../ci/tools.ts";
import { sayMissing } from "../../conformance/discovery.ts";
import { clusterTest } from "../leaks.ts";

const unpacked = `${toolsFolder}/containers/root`;

/** The programs and files that are not found through the PATH. */
export const paths = {
  tini: `${unpacked}/usr/bin/tini-static`,
  cniPlugins: `${unpacked}/usr/lib/cni`,
  compose: `${toolsFolder}/conda/docker-compose/bin/docker-compose`,
  debian: `${toolsFolder}/containers/debian.tar`,
  node: `${toolsFolder}/conda/node`,
  kubelet: `${toolsFolder}/conda/kubernetes/bin/kubelet`,
} as const;

/** The PATH in a sandbox. The machine's own Docker or kubectl, if it has any, comes too late. */
export const sandboxPath: string = [
  `${toolsFolder}/containers/bin`,
  `${unpacked}/usr/sbin`,
  `${unpacked}/usr/bin`,
  `${toolsFolder}/bin`,
  `${toolsFolder}/conda/kubernetes/bin`,
  `${paths.node}/bin`,
  "/usr/sbin:/usr/bin:/sbin:/bin",
].join(":");

/** Why containers cannot run here; undefined if they can. */
export function containersMissing(): string | undefined {
  if (Deno.build.os !== "linux") return "containers need Linux";
  if (Deno.uid() !== 0) return "containers need root";
  const absent = Object.values(paths).find((it) => !existsSync(it));
  if (absent !== undefined) return `there is no ${absent}: run \`deno task test:all --install\``;
  if (!existsSync("/sys/fs/cgroup/memory/cgroup.procs")) return "the sandbox needs cgroup v1";
  const args = ["--user", "--cgroup", "--mount", "--net", "--pid", "--fork", "true"];
  const { success, stderr } = new Deno.Command("unshare", { args }).outputSync();
  return success ? undefined : new TextDecoder().decode(stderr).trim();
}

/** Declares a test that is skipped where containers cannot run, unless servers are required. */
export function containerTest(name: string, body: (t: Deno.TestContext) => Promise<void>): void {
  const missing = containersMissing();
  if (missing === undefined) return clusterTest(name, body);
  sayMissing("a container engine", missing);
  const ignore = Deno.env.get("MYCNET_REQUIRE_SERVERS") !== "1";
  Deno.test({ name, ignore, fn: () => Promise.reject(new Error(missing)) });
}
