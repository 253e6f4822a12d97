// Real nodes whose every link passes through HAProxy, so that they see only the proxy's address.
import assert from "node:assert/strict";
import { fileURLToPath } from "node:url";
import {
  intercept,
  sidecarConfig,
  sidecarSource,
  startHaproxy,
  withoutHaproxy as ignore,
} from "../../harness/haproxy.ts";
import { Namespaces } from "../../harness/namespaces.ts";
import { rootPath } from "../../harness/processes.ts";
import { type Declared, type RunningProcess, TestCluster } from "../../harness/cluster.ts";
import { startInside } from "../../harness/namespaced.ts";
import type { Round } from "./proxied_app.ts";
import { Reports } from "../../harness/plugins/reports.ts";

const ids = ["a", "b", "c"];
const app = fileURLToPath(import.meta.resolve("./proxied_app.ts"));
const rounds = new Reports<Round>("round");

interface Topology {
  declared(id: string): Declared;
  /** Starts the proxies. */
  startProxies(): Promise<readonly AsyncDisposable[]>;
  /** The only address that a node may see its peers at. */
  readonly source: string;
}

/** Forms a cluster, and then kills a node and restarts the proxies. */
async function exercise(network: Namespaces, cluster: TestCluster, topology: Topology) {
  await using stack = new AsyncDisposableStack();
  const nodes = new Map<string, RunningProcess>();
  const start = async (id: string) =>
    nodes.set(id, stack.use(await startInside(network, cluster, id, topology.declared(id), app)));
  const startProxies = async () => (await topology.startProxies()).map((it) => stack.use(it));
  const untilOnly = async (...up: string[]) => {
    const since = Date.now();
    // The first node creates the shards alone, so it must not be killed before they have copies.
    const isSettled = ({ answered, failure, copies, voters, members }: Round) =>
      !failure && copies >= 2 && voters === 3 && `${answered}` === `${up}` &&
      ids.every((id) => (members[id] === "alive") === up.includes(id));
    await Promise.all(
      up.map((id) =>
        rounds.next(nodes.get(id)!, `a round with ${up}`, since, (it) => isSettled(it) || undefined)
      ),
    );
  };

  await Promise.all(ids.map(start)); // Before their proxies.
  const proxies = await startProxies();
  await untilOnly(...ids);

  // The proxy still accepts connections for the dead node.
  await nodes.get("a")![Symbol.asyncDispose]();
  await untilOnly("b", "c");
  await start("a");
  await untilOnly(...ids);

  for (const proxy of proxies) await proxy[Symbol.asyncDispose]();
  await startProxies();
  await untilOnly(...ids);

  const sources = [...nodes.values()].flatMap((it) => rounds.all(it)).flatMap((it) => it.sources);
  assert.deepEqual([...new Set(sources)], [topology.source]);
}

const createCluster = () => TestCluster.create(ids.map((id) => ({ id, type: "sclerotia" })));

Deno.test("a cluster works behind transparent sidecars, with direct UDP", { ignore }, async () => {
  await using network = await Namespaces.create(ids);
  await using cluster = await createCluster();
  for (const id of ids) await intercept(network, id);
  const seeds = ids.map((id) => `${network.address(id)}:7000`);
  await exercise(network, cluster, {
    source: sidecarSource,
    declared: () => ({
      node: { bindAddress: "0.0.0.0:7000" },
      plugins: { greeter: false, static: { seeds }, swim: {} },
    }),
    startProxies: () =>
      Promise.all(ids.map((id) => startHaproxy(network, id, cluster.folder, sidecarConfig))),
  });
});

Deno.test("a cluster works through the guide's TCP proxy, with no direct path", {
  ignore,
}, async () => {
  await using network = await Namespaces.create([...ids, "proxy"]);
  await using cluster = await createCluster();
  for (const [one, other] of ["ab", "ac", "bc"]) await network.cut(one, other);
  const guide = await Deno.readTextFile(`${rootPath}docs/operations/proxies.md`);
  const block = (language: string) =>
    guide.split(`\`\`\`${language}\n`)[1].split("```")[0]
      .replace(/10\.0\.0\.(\d)/g, (_, last) => network.address(ids[last - 1] ?? "proxy"));
  const { node, plugins } = JSON.parse(block("jsonc")).mycnet;
  await exercise(network, cluster, {
    source: network.address("proxy"),
    declared: (id) => ({
      node: {
        bindAddress: "0.0.0.0:7000",
        advertiseAddress: node.advertiseAddress.replace(/1$/, ids.indexOf(id) + 1),
      },
      plugins: { greeter: false, ...plugins },
    }),
    startProxies: async () => [
      await startHaproxy(network, "proxy", cluster.folder, block("haproxy")),
    ],
  });
});
