// Starts every built-in plugin from source, with the permissions of `deno task compile`.
import assert from "node:assert/strict";
import { builtIns } from "../../../plugins/catalog/mod.ts";
import { ask, running, TestCluster } from "../../harness/cluster.ts";
import { freePort } from "../../harness/ports.ts";
import { nodeArguments, rootPath, startDeno, taskPermissions } from "../../harness/processes.ts";

const hasVm = Deno.build.target === "x86_64-unknown-linux-gnu";

/** Runs a node with these plugins, and returns the ids of all that started. */
async function start(plugins: Record<string, unknown>, flags: string[]): Promise<string[]> {
  await using cluster = await TestCluster.create([{ id: "a", type: "sclerotia" }]);
  await Deno.writeTextFile(`${cluster.folder}/token`, "token");
  await cluster.declare("a", [], { plugins: { ...plugins, greeter: undefined } });
  const args = [`${rootPath}mod.ts`, ...nodeArguments, "--config", cluster.configPath("a")];
  const child = startDeno(["run", "--no-prompt", ...flags, ...args]);
  await using node = await running(child, cluster.stateDir);
  const found = await (await ask(node, "/api/v1/cluster/nodes/a/plugins")).json();
  assert.doesNotMatch(child.stderr.join("\n"), /NotCapable|--allow-/);
  return found.plugins.map(({ id }: { id: string }) => id);
}

Deno.test("every built-in plugin starts with the permissions of the executable", async () => {
  // It stands in for etcd, Consul and Kubernetes, whose plugins start while their server is down.
  await using server = Deno.serve(
    { hostname: "127.0.0.1", port: 0, onListen() {} },
    () => new Response(null, { status: 503 }),
  );
  const dns = Deno.listenDatagram({ transport: "udp", hostname: "127.0.0.1", port: 0 });
  using _dns = { [Symbol.dispose]: () => dns.close() };
  const address = `127.0.0.1:${server.addr.port}`;
  const etcd = { endpoints: [`http://${address}`] };
  const api = {
    url: `https://${address}`,
    tokenPath: "token",
    caPath: ".mycnet/ca.pem",
    namespace: "test",
  };
  const bindAddress = "127.0.0.1:0";
  const names = Object.keys(builtIns).filter((it) => it !== "vm" || hasVm);
  const most = {
    ...Object.fromEntries(names.map((it) => [it, {}])),
    "admin": { bindAddress },
    "probes": { bindAddress },
    "public-gateway": { bindAddress },
    "swim": { bindAddress: `127.0.0.1:${freePort()}` },
    "tcp": { bindAddress, insecure: true },
    "partition": { insecure: true },
    "dns": { name: "nodes.test", servers: [`127.0.0.1:${(dns.addr as Deno.NetAddr).port}`] },
    "etcd": etcd,
    "consul": { address: `http://${address}` },
    "kubernetes": { api },
    "kubernetes-join": { api, tokenPath: "token" },
    "seed": { location: "seed.json" },
    "etcd-coordination": false,
    "volume-join": false,
  };
  const alternatives = [
    { "raft": false, "etcd-coordination": etcd },
    { "volume-join": { seeds: [address], privateDir: "private", sharedDir: "shared" } },
  ];
  const started: string[] = [];
  for (const it of [most, ...alternatives]) {
    started.push(...await start(it, taskPermissions("compile")));
  }
  assert.deepEqual(names.filter((it) => !started.includes(it)), []);
});

Deno.test("vm does not start without --allow-ffi", { ignore: !hasVm }, async () => {
  const flags = taskPermissions("compile").filter((it) => it !== "--allow-ffi");
  await assert.rejects(start({ vm: {} }, flags), /allow-ffi/);
});
