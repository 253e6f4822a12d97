// An upgrade from the previous release to its finalization, as an operator sees it.
import assert from "node:assert/strict";
import { currentRelease } from "../../plugins/shared/node/release.ts";
import { TestCluster } from "../harness/cluster.ts";
import { mycnetAt } from "../harness/cluster_cli.ts";
import { EtcdServer, etcdTest } from "../harness/etcd.ts";
import { freePort } from "../harness/ports.ts";
import { Child, rootPath } from "../harness/processes.ts";
import { waitFor } from "../harness/wait.ts";
import { previousRelease, type Release } from "./releases.ts";
import { Runtime } from "./runtimes.ts";

/** The format of a cluster that was upgraded to the previous release, and not finalized. */
const olderFormat = previousRelease - 1;
const finalized = new RegExp(`Release ${currentRelease} is finalized`);

/** Full nodes that host accounts, each on the runtime that it was last started with. */
class Nodes implements AsyncDisposable {
  readonly #cluster: TestCluster;
  readonly #stack = new AsyncDisposableStack();
  readonly #running = new Map<string, Child>();
  #balance = 0;

  constructor(cluster: TestCluster) {
    this.#cluster = cluster;
  }

  /** Stops a node if it runs, and starts it on a runtime. */
  async start(id: string, runtime: Runtime): Promise<void> {
    await this.stop(id);
    const child = this.#stack.use(runtime.start("account_node.ts", [this.#cluster.configPath(id)]));
    this.#running.set(id, child);
    await child.event("started");
  }

  async stop(id: string): Promise<void> {
    await this.#running.get(id)?.stop();
  }

  /** Plays the supervisor for one restart. */
  async supervise(id: string, runtime: Runtime): Promise<void> {
    await this.#running.get(id)!.ended();
    await this.start(id, runtime);
  }

  /** Calls every account from a node. No earlier call may be lost. */
  async call(id: string): Promise<void> {
    const child = this.#running.get(id)!;
    await child.type(`round ${++this.#balance}`);
    const { balances } = await child.event<{ balances: number[] }>(`round ${this.#balance}`);
    assert.deepEqual(new Set(balances), new Set([this.#balance]));
  }

  /** Runs the current command line against a node, and returns all that it printed. */
  async mycnet(id: string, line: string, code = 0): Promise<string> {
    const printed = await mycnetAt(this.#cluster, id, ...line.split(" "));
    assert(printed.startsWith(`${code} `), printed);
    return printed.slice(2);
  }

  async get(id: string, path: string): Promise<string> {
    const read = (name: string) =>
      Deno.readTextFileSync(`${this.#cluster.stateDir}/nodes/${id}/${name}`).trim();
    const headers = { authorization: `Bearer ${read("admin.token")}` };
    const { address } = JSON.parse(read("admin.json"));
    return await (await fetch(`${address}${path}`, { headers })).text();
  }

  async format(id: string): Promise<number> {
    return JSON.parse(await this.get(id, "/api/v1/upgrade")).format;
  }

  async awaitLog(id: string, pattern: RegExp): Promise<void> {
    const child = this.#running.get(id)!;
    await waitFor(`${pattern} in the log of ${id}`, () => pattern.test(child.stderr.join("\n")));
  }

  /** Waits until the Raft members, as a node sees them, are these. */
  async awaitMembers(id: string, members: string): Promise<void> {
    const read = async () => JSON.parse(await this.get(id, "/api/v1/coordination"));
    await waitFor(
      `the Raft members ${members}`,
      read,
      ({ voters, learners }) => [...voters, ...learners].sort().join("") === members,
    );
  }

  /** Waits until every shard has its copies on exactly these nodes. */
  async awaitCopies(id: string, nodes: string): Promise<void> {
    const read = async () =>
      JSON.parse(await this.get(id, "/api/v1/shards")).logs[0].shards.map(({ copies }) =>
        copies.map(({ node, role }) => role === "catching up" ? "?" : node).sort().join("")
      );
    await waitFor(`all copies on ${nodes}`, read, (all) => all.every((it) => it === nodes));
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.#stack.disposeAsync();
  }
}

async function fullNodes(ids: string[], plugins: (at: number) => object): Promise<TestCluster> {
  const cluster = await TestCluster.create(ids.map((id) => ({ id, type: "sclerotia" })));
  for (const [at, id] of ids.entries()) {
    await cluster.declare(id, ids.slice(0, 2), {
      node: { supervised: true },
      plugins: { greeter: undefined, ...plugins(at) },
    });
  }
  return cluster;
}

/** Checks what the operator sees while only b is upgraded. */
async function assertShowsReleases(nodes: Nodes, old: Release): Promise<void> {
  assert.match(await nodes.mycnet("a", "sessions count account"), /\b8\b/);
  const listed =
    `^a .* ${old} +needed\nb .* ${currentRelease} +done\nc .* ${old} +needed\n.* 1 of 3`;
  const members = `^a .* alive +${old} .*\nb .* alive +${currentRelease} `;
  for (const id of ["a", "b"]) {
    assert.match(await nodes.mycnet(id, "upgrade"), new RegExp(listed, "m"));
    assert.match(await nodes.mycnet(id, "sessions account"), /^account +disk/m);
    assert.match(await nodes.mycnet(id, "members"), new RegExp(members, "m"));
  }
  const metrics = await nodes.get("b", "/metrics");
  assert(metrics.includes(`\nmycnet_release{node_id="b",member="a"} ${old}\n`), metrics);
  const remindsOfIt = (text: string) => /^release +\d+, not finalized: .* finalize`$/m.test(text);
  await waitFor("the reminder", () => nodes.mycnet("b", "status"), remindsOfIt);
  const blocks = `is a Raft member and runs release ${old}`;
  assert.match(
    await nodes.mycnet("b", "upgrade finalize", 1),
    new RegExp(`"a" ${blocks}; "c" ${blocks}`),
  );
}

Deno.test("an upgrade shows each node's release, and finalizing shuts older hosts out", async () => {
  const release = previousRelease;
  await using old = await Runtime.of(release);
  const gossip = [..."abcd"].map(() => `127.0.0.1:${freePort()}`);
  await using cluster = await fullNodes([..."abcd"], (at) => ({
    swim: { bindAddress: gossip[at], join: gossip.slice(0, 2) },
  }));
  await using nodes = new Nodes(cluster);
  await Promise.all([..."abc"].map((id) => nodes.start(id, old)));
  await nodes.awaitMembers("a", "abc");
  await nodes.awaitCopies("a", "abc");
  await nodes.call("a");
  assert.match(await nodes.mycnet("a", "upgrade finalize", 1), /runs an older release/);

  // Through an older node. The new code was not installed for c.
  const [restarted] = await Promise.all([
    nodes.mycnet("a", "rolling-restart --only b,c --delay 0s"),
    nodes.supervise("b", Runtime.current),
    nodes.supervise("c", old),
  ]);
  assert.match(restarted, new RegExp(`b, after .*release ${release} -> ${currentRelease}`));
  assert.match(restarted, new RegExp(`c, after .*release ${release}, unchanged`));
  assert.match(
    restarted,
    new RegExp(`Still older than this command's release ${currentRelease}: c`),
  );
  await assertShowsReleases(nodes, release);

  await nodes.stop("c");
  assert.match(await nodes.mycnet("b", "upgrade"), /^c .* unreachable +\? +unknown$/m);
  for (const id of ["c", "a"]) {
    await nodes.start(id, Runtime.current);
    await nodes.call(id);
    await nodes.awaitCopies(id, "abc");
  }
  assert.match(await nodes.mycnet("b", "upgrade finalize"), finalized);
  assert.doesNotMatch(await nodes.mycnet("a", "status"), /not finalized/);

  // A new node of the older release, and one that is rolled back in spite of the finalization.
  await Promise.all([nodes.start("d", old), nodes.start("c", old)]);
  await nodes.call("d");
  await nodes.call("c");
  await nodes.awaitLog("c", /journal has format version/);
  const refusal = /finalized at release \d+; upgrade this node/;
  const health = () => nodes.get("c", "/api/v1/network/health");
  await waitFor("c to say why it hosts nothing", health, (it) => refusal.test(it));
  await nodes.awaitMembers("a", "ab");
  await nodes.awaitCopies("a", "ab");
  assert.doesNotMatch(await nodes.get("a", "/api/v1/shards"), /"d"/);

  // It waits for copies that it never gets, which must not hold up its upgrade.
  await Promise.all([
    nodes.mycnet("a", "rolling-restart --only d --delay 0s"),
    nodes.supervise("d", Runtime.current),
  ]);
  await nodes.awaitCopies("a", "abd");
  await nodes.start("c", Runtime.current);
  await nodes.call("c");
});

Deno.test("a stopped cluster of release 3 that has lost a host opens, and finalizes once", async () => {
  await using third = await Runtime.of(3);
  await using cluster = await fullNodes([..."abc"], () => ({}));
  await using nodes = new Nodes(cluster);
  await Promise.all([..."abc"].map((id) => nodes.start(id, third)));
  await nodes.awaitMembers("a", "abc");
  await nodes.awaitCopies("a", "abc");
  await nodes.call("a");
  await nodes.stop("c");
  await nodes.call("a"); // So that every shard has left it behind.
  await Promise.all([..."ab"].map((id) => nodes.stop(id)));
  await Promise.all([..."ab"].map((id) => nodes.start(id, Runtime.current)));
  await nodes.call("b");
  assert.equal(await nodes.format("a"), previousRelease);

  await nodes.start("c", Runtime.current);
  await nodes.awaitCopies("a", "abc");
  assert.match(await nodes.mycnet("a", "upgrade finalize"), finalized);
  await nodes.call("c");
});

Deno.test("a rolling restart upgrades a worker that hosts shards at an older format", async () => {
  await using old = await Runtime.of(previousRelease);
  await using cluster = await TestCluster.create([
    { id: "a", type: "sclerotia" },
    { id: "w", type: "rhizomorph" },
  ]);
  for (const id of "aw") {
    await cluster.declare(id, ["a"], {
      node: { supervised: true },
      plugins: { greeter: undefined },
    });
  }
  await Runtime.foundCluster(olderFormat, cluster.configPath("a"));
  await using nodes = new Nodes(cluster);
  await Promise.all([..."aw"].map((id) => nodes.start(id, old)));
  await nodes.awaitCopies("a", "aw");
  await nodes.call("w");
  assert.equal(await nodes.format("a"), olderFormat);

  await Promise.all([
    nodes.mycnet("a", "rolling-restart --only w --delay 0s"),
    nodes.supervise("w", Runtime.current),
  ]);
  assert.equal(await nodes.format("a"), previousRelease);
  await nodes.call("w");
});

etcdTest("on etcd, a worker raises the format without a full node", async (version) => {
  await using old = await Runtime.of(previousRelease);
  await using etcd = await EtcdServer.start({ version });
  await using cluster = await TestCluster.create([{ id: "w", type: "rhizomorph" }]);
  const engine = { "raft": false, "etcd-coordination": { endpoints: [etcd.endpoint] } };
  await cluster.declare("w", [], { plugins: { greeter: undefined, ...engine } });
  await Runtime.foundCluster(olderFormat, cluster.configPath("w"));
  await using nodes = new Nodes(cluster);
  await nodes.start("w", old);
  await nodes.call("w");
  assert.equal(await nodes.format("w"), olderFormat);
  await nodes.start("w", Runtime.current);
  await nodes.call("w");
  assert.equal(await nodes.format("w"), previousRelease);
});

etcdTest(
  "a new cluster is finalized, so a host of the previous release only calls",
  async (version) => {
    await using old = await Runtime.of(previousRelease);
    await using etcd = await EtcdServer.start({ version });
    const plugins = { "raft": false, "etcd-coordination": { endpoints: [etcd.endpoint] } };
    await using cluster = await fullNodes([..."abc"], () => plugins);
    await using nodes = new Nodes(cluster);
    {
      await using first = await cluster.start("a"); // It hosts nothing.
      assert.match(await nodes.mycnet(first.id, "upgrade"), finalized);
      await first.child.stop();
    }
    await nodes.start("c", old);
    await Promise.all([..."ab"].map((id) => nodes.start(id, Runtime.current)));
    await nodes.awaitCopies("a", "ab");
    await nodes.call("c");
  },
);

Deno.test("a mixed cluster is backed up and restored, and can still roll back", async () => {
  await using old = await Runtime.of(previousRelease);
  await using cluster = await fullNodes([..."abc"], () => ({}));
  await using nodes = new Nodes(cluster);
  for (const id of "abc") await nodes.start(id, old);
  await nodes.awaitMembers("a", "abc");
  await nodes.call("a");
  const earlier = `${cluster.stateDir}/earlier.backup`;
  const mixed = `${cluster.stateDir}/mixed.backup`;
  await nodes.mycnet("a", `backup ${earlier}`);
  await nodes.start("b", Runtime.current);
  await nodes.awaitCopies("b", "abc");

  await nodes.mycnet("b", `backup ${mixed}`);
  const restored = await nodes.mycnet("b", `restore ${earlier} --overwrite`);
  assert.doesNotMatch(restored, /could not be raised/);
  await nodes.start("b", old);
  // A file is uploaded with its length, and standard input over HTTP/2.
  await nodes.mycnet("b", `restore ${mixed} --overwrite`);
  await using piped = new Child("sh", [
    "-c",
    'cat "$1" | "$0" run -A "$2" restore - --overwrite --node b --state-dir "$3"',
    Deno.execPath(),
    mixed,
    `${rootPath}mod.ts`,
    cluster.stateDir,
  ]);
  assert.equal((await piped.ended()).code, 0, piped.stderr.join("\n"));
  await nodes.call("b");
});
