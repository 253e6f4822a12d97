/**
 * `mycnet schema --permissions` prints what a node with a configuration must be
 * granted. Here nodes are granted exactly that and asked no questions; Deno's
 * own record of every access tells whether anything else was tried.
 */
import assert from "node:assert/strict";
import { serverTest } from "../../conformance/discovery.ts";
import { dnsmasqMissing, NameServer } from "../../harness/dnsmasq.ts";
import { etcdMissing, EtcdServer } from "../../harness/etcd.ts";
import { clusterTest } from "../../harness/leaks.ts";
import { nodeArguments, rootPath, startDeno, startMycnet } from "../../harness/processes.ts";
import {
  ask,
  logged,
  running,
  type RunningProcess,
  served,
  TestCluster,
} from "../../harness/cluster.ts";

type PermissionSet = Readonly<Record<string, readonly string[] | true>>;

/** What the command line prints for a configuration. */
async function printed(config: string): Promise<PermissionSet> {
  await using child = startMycnet(["schema", "--permissions", "--config", config]);
  const { code } = await child.ended();
  assert.equal(code, 0, child.stderr.join("\n"));
  return JSON.parse(child.stdout.join("\n"));
}

/** A permission set as flags. */
function flags(set: PermissionSet): string[] {
  return Object.entries(set).map(([kind, names]) =>
    names === true ? `--allow-${kind}` : `--allow-${kind}=${names.join(",")}`
  );
}

/** Starts a node with what is printed for it and nothing more. */
async function startGranted(cluster: TestCluster, id: string): Promise<RunningProcess> {
  const config = cluster.configPath(id);
  const granted = flags(await printed(config));
  const child = startDeno(
    ["run", "--no-prompt", ...granted, `${rootPath}mod.ts`, ...nodeArguments, "--config", config],
    // Away from the configuration: what a relative path means must not depend on where one is.
    { cwd: "/" },
  );
  return await running(child, cluster.stateDir);
}

clusterTest(
  "nodes granted what schema --permissions prints boot, link, serve and reload",
  async () => {
    await using cluster = await TestCluster.create([
      { id: "a", type: "sclerotia" },
      { id: "b", type: "rhizomorph" },
    ]);
    await cluster.declare("a", [], { plugins: { swim: {} } });
    await cluster.declare("b", ["a"], { plugins: { swim: {}, greeter: false } });
    await using a = await startGranted(cluster, "a");
    await using b = await startGranted(cluster, "b");
    await logged(b, "Node connected.", { node: "a" });
    await logged(b, "Member joined.", { node: "a" });
    await served(b, "greeter");
    const hello = await ask(b, "/services/greeter/hello", {
      method: "POST",
      headers: { "content-type": "application/json" },
      body: '{"name": "Ada"}',
    });
    assert.equal(await hello.json(), "Hello, Ada, from a");
    await cluster.declare("b", ["a"], {
      plugins: { swim: {}, greeter: false, turns: { use: "round_robin" } },
    });
    await logged(b, "Reloaded the configuration");
    await using renewing = startMycnet(
      ["init", "--config", cluster.configPath("a"), "--nodes", "a:sclerotia", "--force"],
    );
    assert.equal((await renewing.ended()).code, 0);
    await logged(a, "Loaded new credentials");
    for (const node of [a, b]) {
      assert.equal((await node.child.stop()).code, 0);
      assert.deepEqual(
        node.child.stderr.filter((it) => /NotCapable|[Pp]ermission|Requires \w+ access/.test(it)),
        [],
      );
    }
  },
);

serverTest(
  { name: "nodes", missing: etcdMissing() ?? dnsmasqMissing() },
  "granted what is printed find others by etcd and by DNS at the same time",
  async () => {
    await using cluster = await TestCluster.create(
      ["a", "b", "c"].map((id) => ({ id, type: "sclerotia" })),
    );
    await using etcd = await EtcdServer.start();
    await using dns = await NameServer.start();
    await dns.enter({ c: "127.0.0.1:0" });
    const port = Number(cluster.address("c").split(":")[1]);
    await cluster.declare("a", [], { plugins: { etcd: etcd.config } });
    await cluster.declare("b", [], {
      plugins: { etcd: etcd.config, dns: { ...dns.config, port } },
    });
    await cluster.declare("c", []);
    await using a = await startGranted(cluster, "a");
    await using c = await startGranted(cluster, "c");
    await using b = await startGranted(cluster, "b");
    await logged(b, "Node connected.", { node: "a" });
    await logged(b, "Node connected.", { node: "c" });
    assert.equal((await a.child.stop()).code, 0);
    const range = { key: btoa("/mycnet/"), range_end: btoa("/mycnet0") };
    const { kvs } = await etcd.call("kv/range", range);
    assert.match(atob(kvs[0].key), /\/b\/\d+$/, "who stops takes its key with it");
    assert.equal(kvs.length, 1);
    void c;
  },
);

clusterTest("the set names no more than the configuration calls for", async () => {
  await using cluster = await TestCluster.create([{ id: "a", type: "sclerotia" }]);
  await cluster.declare("a", []);
  assert.deepEqual(await printed(cluster.configPath("a")), {
    env: [
      "CREDENTIALS_DIRECTORY",
      "MYCNET_STATE_KEY",
      "MYCNET_STATE_KEY_PATH",
      "MYCNET_STATE_SECRETS_ONLY",
    ],
    net: true, // Who will dial in is not known beforehand.
    read: [cluster.stateDir, cluster.configPath("a"), `${rootPath}tests/harness/plugins`].sort(),
    write: [cluster.stateDir],
    sys: ["networkInterfaces", "statfs"],
  });
  const own = { certPath: "certs/a.pem", keyPath: "/etc/a.key", caCertPath: "certs/ca.pem" };
  await cluster.declare("a", [], { plugins: { identity: own, greeter: false } });
  assert.deepEqual(
    (await printed(cluster.configPath("a"))).read,
    [
      "/etc/a.key",
      cluster.stateDir,
      cluster.configPath("a"),
      `${cluster.folder}/certs/a.pem`,
      `${cluster.folder}/certs/ca.pem`,
    ].sort(),
  );
});
