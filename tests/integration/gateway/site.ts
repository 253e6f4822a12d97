/** Three supervised nodes with gateways, behind the manual's nginx. */
import assert from "node:assert/strict";
import { TestCluster } from "../../harness/cluster.ts";
import { mycnetAt } from "../../harness/cluster_cli.ts";
import { startNginx } from "../../harness/nginx.ts";
import { freePort } from "../../harness/ports.ts";
import { type Child, nodeArguments, started, startMycnet } from "../../harness/processes.ts";
import { waitFor } from "../../harness/wait.ts";

const ids = ["a", "b", "c"];

/** Runs a module on each node. nginx also serves the cluster's folder `site`. */
export async function startSite(stack: AsyncDisposableStack, module: string, published: object) {
  const cluster = stack.use(await TestCluster.create(ids.map((id) => ({ id, type: "sclerotia" }))));
  const port = freePort();
  const gateways = ids.map(() => `127.0.0.1:${freePort()}`);
  const gossip = ids.map(() => `127.0.0.1:${freePort()}`);
  const supervisors: Child[] = [];
  for (const [at, id] of ids.entries()) {
    const origins = [`http://127.0.0.1:${port}`];
    const gateway = { ...published, bindAddress: gateways[at], origins, proxies: 1 };
    const swim = { bindAddress: gossip[at], join: gossip.slice(0, at) };
    const plugins = { "static": {}, swim, "public-gateway": gateway };
    await cluster.declare(id, [], { plugins });
    const args = [module, "--supervise", "--config", cluster.configPath(id)];
    supervisors.push(stack.use(startMycnet([...nodeArguments, ...args])));
    await started(supervisors[at]);
  }
  const files = `root ${cluster.folder}; types { text/html html; text/javascript js; }`;
  const edit = (site: string) => site.replace("location /", `location /site/ { ${files} } $&`);
  const startProxy = () => startNginx(cluster.folder, gateways, { port, edit });
  let proxy = await startProxy();
  stack.defer(() => proxy[Symbol.asyncDispose]());
  const dropConnections = async (): Promise<void> => {
    await proxy[Symbol.asyncDispose]();
    proxy = await startProxy();
  };
  return { cluster, supervisors, url: proxy.url, dropConnections };
}

export async function allCaughtUp(cluster: TestCluster): Promise<void> {
  const hasCaughtUp = (status: string) =>
    /^status +healthy/m.test(status) && !status.includes("catching up");
  for (const id of ids) {
    await waitFor(`${id} to catch up`, () => mycnetAt(cluster, id, "status"), hasCaughtUp);
  }
}

/** Kills a supervisor's node, runs `meanwhile`, and then lets the supervisor replace it. */
export async function crash(supervisor: Child, meanwhile: () => Promise<void>): Promise<void> {
  const starts = () => supervisor.stdout.filter((it) => it.includes('"event":"started"'));
  const before = starts();
  await supervisor.freeze();
  try {
    const { pid } = supervisor;
    const children = Deno.readTextFileSync(`/proc/${pid}/task/${pid}/children`).trim();
    assert.match(children, /^[1-9]\d*$/, "the supervisor has one child, its node");
    Deno.kill(Number(children), "SIGKILL");
    await meanwhile();
  } finally {
    supervisor.thaw();
  }
  await waitFor("the node to start again", () => starts().length > before.length);
}
