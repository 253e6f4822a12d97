/** Nodes that are removed from a cluster, on real sockets, and what they and their friends try. */
import assert from "node:assert/strict";
import { sign, X509Certificate } from "node:crypto";
import { z } from "zod";
import { type Discovery, discovery } from "../../../core/contracts/discovery.ts";
import { identity, issuer, nodeRemoval } from "../../../core/contracts/identity.ts";
import { messenger } from "../../../core/contracts/messenger.ts";
import { peers } from "../../../core/contracts/peers.ts";
import { services } from "../../../core/contracts/services.ts";
import { spores } from "../../../core/contracts/spores.ts";
import { capability, definePlugin, live } from "../../../core/kernel/plugin.ts";
import { coordination, holders, replicationLog } from "../../../core/mod.ts";
import { clusterPaths, nodePaths } from "../../../plugins/shared/storage/state_files.ts";
import { createHost } from "../../../core/kernel/real_host.ts";
import { issueNode } from "../../../plugins/cluster/identity/certificates.ts";
import { namesIn } from "../../../plugins/shared/certificates/chain.ts";
import { parsePem } from "../../../plugins/shared/certificates/credentials.ts";
import { generatePrivateKey, publicKeyOf } from "../../../plugins/cluster/identity/keys.ts";
import { defineService, defineSession, type Node } from "../../../mod.ts";
import { decode, encode } from "@mycnet/protocols/codec";
import type { NodeType } from "@mycnet/protocols/identity";
import { type TestAuthority, testAuthority } from "../../harness/test_ca.ts";
import { clusterTest } from "../../harness/leaks.ts";
import { Machine } from "../../harness/machine.ts";
import { freePort } from "../../harness/ports.ts";
import { waitFor } from "../../harness/wait.ts";

/** A cluster of full nodes, each on its own machine, all linked to the first. */
async function cluster(ids: readonly string[]) {
  const stack = new AsyncDisposableStack();
  const authority = stack.use(await testAuthority(ids));
  const machines: Machine[] = [];
  for (const id of ids) machines.push(stack.use(await Machine.create(authority, id)));
  return { authority, machines, [Symbol.asyncDispose]: () => stack.disposeAsync() };
}

/** Starts them one after the other, and waits until the first knows all. */
async function start(machines: readonly Machine[]): Promise<Node[]> {
  const nodes: Node[] = [];
  for (const [at, machine] of machines.entries()) {
    nodes.push(await machine.start(machines.slice(0, at)));
  }
  await knows(nodes[0]!, machines.map(({ id }) => id));
  return nodes;
}

/** Waits until a node has heard from others what they serve. */
async function knows(node: Node, ids: readonly string[]): Promise<void> {
  const known = () => node.get(services).chains();
  await waitFor(`${ids} to be known`, known, (it) => ids.every((id) => it.has(id)));
}

const remove = (node: Node, id: string, options = {}) => node.get(nodeRemoval).remove(id, options);

/** A machine whose certificate is by a full node that runs. */
async function certified(
  authority: TestAuthority,
  by: Node,
  { id, type }: { readonly id: string; readonly type: NodeType },
): Promise<Machine> {
  await authority.issue([{ id, type }], { renew: true });
  const machine = await Machine.create(authority, id);
  const files = nodePaths(machine.stateDir, id);
  const privateKey = generatePrivateKey();
  const { certificate } = await by.get(issuer).issue({
    id,
    type,
    publicKey: publicKeyOf(privateKey),
  });
  await Deno.writeTextFile(files.privateKey, privateKey);
  await Deno.writeTextFile(files.certificate, certificate);
  return machine;
}

clusterTest("a removed node is refused by all, also after everybody restarted", async () => {
  await using own = await cluster(["a", "b", "c"]);
  const [a, b, c] = own.machines as [Machine, Machine, Machine];
  const [nodeA] = await start(own.machines) as [Node];
  const result = await remove(nodeA, "b");
  assert.deepEqual([result.told, result.silent], [["c"], []]);
  for (const machine of [a, c]) await machine.said("A node was removed from the cluster.");
  await assert.rejects(b.node!.send("a", "custom.x", new Uint8Array(1)));

  await b.node!.stop();
  await waitFor("b to leave", () => nodeA.get(peers).get("b")?.state, (state) => state === "left");
  for (const { node } of [a, c]) await node!.stop();
  await c.start();
  await b.start();
  const address = c.node!.addresses[0]!;
  await assert.rejects(b.node!.cluster.join([address]), /"b" was removed from the cluster/);
  await a.start([c]);
  assert.equal((await remove(a.node!, "b")).isRemoved, true, "once more changes nothing");
});

clusterTest("a removed node is not found any more where others look for nodes", async () => {
  await using own = await cluster(["a", "b"]);
  const [a, b] = own.machines as [Machine, Machine];
  const registered: string[] = [];
  const registry = definePlugin({
    name: "registry",
    summary: "Notes who makes itself known.",
    provides: discovery,
    needs: {},
    config: z.strictObject({}),
    setup: ({ id }): Discovery => ({
      id,
      discover: () => Promise.resolve([]),
      async *watch(signal) {
        yield [];
        await new Promise((resolve) => signal.addEventListener("abort", resolve));
      },
      register({ id }) {
        registered.push(id!);
        return Promise.resolve({
          [Symbol.asyncDispose]: () =>
            Promise.resolve(void registered.splice(registered.indexOf(id!), 1)),
        });
      },
    }),
  });
  const plugins = { registry };
  const nodeA = await a.start([], 0, { plugins });
  await b.start([a], 0, { plugins });
  await knows(nodeA, ["b"]);
  assert.deepEqual(registered, ["a", "b"]);
  await remove(nodeA, "b");
  const { remedy } = await b.said("This node was removed from the cluster.");
  assert.match(`${remedy}`, /`mycnet join` with a new token/);
  await waitFor("only a to be known", () => `${registered}`, (it) => it === "a");
  assert.match(b.node!.health().reasons.join(), /"b" was removed from the cluster/);
  await b.node!.stop();
  b.lines.length = 0;
  await b.start([a], 0, { plugins });
  await b.said("This node was removed from the cluster.");
  assert.deepEqual(registered, ["a"]);
});

clusterTest(
  "whoever was away while a node was removed hears of it with the first link",
  async () => {
    await using own = await cluster(["a", "b", "c"]);
    const [a, b, c] = own.machines as [Machine, Machine, Machine];
    await start(own.machines);
    await c.node!.stop();
    const { told, silent } = await remove(a.node!, "b");
    assert.deepEqual([told, silent], [[], []]);
    await c.start([a, b]);
    await c.said("A node was removed from the cluster.");
    await assert.rejects(
      b.node!.cluster.join([c.node!.addresses[0]!]),
      /"b" was removed from the cluster/,
    );
  },
);

clusterTest(
  "whom a removed full node certified stays, with another's certificate; its friends do not",
  async () => {
    await using own = await cluster(["a", "b"]);
    const { authority, machines: [a, b] } = own as { machines: [Machine, Machine] } & typeof own;
    const [nodeA, nodeB] = await start(own.machines) as [Node, Node];
    await using web = await certified(authority, nodeB, { id: "web", type: "rhizomorph" });
    await using friend = await certified(authority, nodeB, { id: "friend", type: "sclerotia" });
    await web.start([a], 0, { type: "rhizomorph" });
    await knows(nodeA, ["web"]);
    assert.match((await web.chain())[1]!.subjectAltName!, /sclerotia\/b$/);

    const { certified: stay } = await remove(nodeA, "b");
    assert.deepEqual(stay, [{ id: "web", type: "rhizomorph" }]);
    await web.said("Loaded new credentials");
    assert.match((await web.chain())[1]!.subjectAltName!, /sclerotia\/a$/);
    await friend.start([b]);
    for (const { node } of [a, web]) {
      await assert.rejects(
        friend.node!.cluster.join([node!.addresses[0]!]),
        /issued by "b", which was removed/,
      );
    }
    // What it removes now, or its friends, is gone for nobody.
    await assert.rejects(remove(nodeB, "nobody"), { code: "unknown_peer" });
    await remove(nodeB, "a");
    assert.deepEqual(a.healthProblems(), []);
    assert.equal(web.node!.get(identity).removals.count("a"), 0);
  },
);

clusterTest("a new machine may have the name of a removed one, which stays out", async () => {
  await using own = await cluster(["a", "b"]);
  const [a, b] = own.machines as [Machine, Machine];
  const [nodeA] = await start(own.machines) as [Node, Node];
  const old = publicKeyOf(await Deno.readTextFile(nodePaths(b.stateDir, "b").privateKey));
  await remove(nodeA, "b");
  const again = { id: "b", type: "rhizomorph" } as const;
  await assert.rejects(
    nodeA.get(issuer).issue({ ...again, publicKey: old, replace: true }),
    { code: "permission_denied", message: "a node with this key was removed" },
  );
  await using heir = await certified(own.authority, nodeA, again);
  const node = await heir.start([a], 0, { type: "rhizomorph" });
  const address = a.node!.addresses[0]!;
  assert.deepEqual((await node.cluster.join([address])).map(({ id }) => id), ["a"]);
  await assert.rejects(b.node!.cluster.join([address]), /"b" was removed from the cluster/);
  // It is removed like any other, once it is known by its own word.
  const isNew = () => !nodeA.get(nodeRemoval).plan("b").isRemoved;
  await waitFor("the new machine to be known", isNew);
  const { table } = nodeA.get(spores);
  await waitFor("its entry", () => table.tier("latent").has("node/b"));
  table.drop("latent", "services/b"); // As after five minutes out of reach.
  assert.ok(isNew());
  await remove(nodeA, "b");
  await waitFor("its link to close", () => node.get(peers).link("a") === undefined);
  await assert.rejects(node.cluster.join([address]), /"b" was removed from the cluster/);
});

clusterTest("only full nodes remove others, whatever a member says or signs", async () => {
  await using own = await cluster(["a", "b"]);
  const { authority, machines: [a] } = own as { machines: [Machine, Machine] } & typeof own;
  const [nodeA, nodeB] = await start(own.machines) as [Node, Node];
  await using liar = await certified(authority, nodeA, { id: "liar", type: "rhizomorph" });
  const node = await liar.start([a], 0, { type: "rhizomorph" });
  await node.cluster.join([nodeA.addresses[0]!]);
  await assert.rejects(remove(node, "b"), { code: "permission_denied" });
  await assert.rejects(remove(nodeA, "a"), { code: "invalid_argument" });
  await assert.rejects(remove(nodeA, "bb"), { code: "unknown_peer", message: /did you mean "b"/ });

  const removed = [{ id: "b", count: 1, keys: [], spared: [] }];
  const say = async (by: Node, over: Record<string, unknown> = {}) => {
    const body = encode({ purpose: "mycnet removals 1", cluster: "test", removed, ...over });
    const { signature, chain } = by.get(identity).sign(body);
    const signed = [body, signature, chain];
    await node.get(messenger).request(
      "a",
      "node.removals",
      encode({ digest: "", epoch: 0, signed }),
    );
  };
  await say(node);
  await say(nodeB); // Of itself: it could spare its friends.
  await say(nodeB, { cluster: "other" });
  await say(nodeB, { purpose: "else" });
  assert.deepEqual(nodeA.get(identity).removals.list, []);
  await say(nodeB, { removed: [{ ...removed[0], id: "old" }] });
  assert.equal(nodeA.get(identity).removals.count("old"), 1, "a full node's word may be passed on");
});

clusterTest("two full nodes that remove each other are both out", async () => {
  await using own = await cluster(["a", "b", "c", "d"]);
  const [nodeA, nodeB, nodeC, nodeD] = await start(own.machines) as [Node, Node, Node, Node];
  await knows(nodeB, ["a", "c", "d"]);
  await Promise.all([remove(nodeA, "b"), remove(nodeB, "a")]);
  const out = (node: Node) => node.get(identity).removals.list.map(({ id }) => id);
  await waitFor(
    "the others to agree",
    () => [`${out(nodeC)}`, `${out(nodeD)}`],
    ([atC, atD]) => atC !== "" && atC === atD,
  );
});

clusterTest("the gossip key changes over links, and the removed node does not get it", async () => {
  await using own = await cluster(["a", "b", "c"]);
  const [a, b, c] = own.machines as [Machine, Machine, Machine];
  const plugins = { swim: { bindAddress: "127.0.0.1:0" } };
  for (const [at, machine] of own.machines.entries()) {
    await machine.start(own.machines.slice(0, at), 0, { plugins });
  }
  await knows(a.node!, ["b", "c"]);
  const keysOf = async ({ stateDir }: Machine): Promise<readonly string[]> =>
    JSON.parse(await Deno.readTextFile(clusterPaths(stateDir).gossipKeyring));
  const before = await keysOf(a);
  await remove(a.node!, "b");
  await waitFor(
    "the same new key at a and c",
    () => Promise.all([keysOf(a), keysOf(c)]),
    ([atA, atC]) => atC.length === 2 && `${atC}` === `${atA}`,
  );
  assert.deepEqual(await keysOf(b), before);
});

clusterTest("a worker takes the gossip key of a full node that replaces all others", async () => {
  await using own = await cluster(["lost", "new"]);
  const [lost, successor] = own.machines;
  const plugins = { swim: { bindAddress: "127.0.0.1:0" } };
  const keysOf = async ({ stateDir }: Machine): Promise<readonly string[]> =>
    JSON.parse(await Deno.readTextFile(clusterPaths(stateDir).gossipKeyring));
  await lost.start([], 0, { plugins });
  await using worker = await certified(own.authority, lost.node!, { id: "w", type: "rhizomorph" });
  await worker.start([lost], 0, { plugins, type: "rhizomorph" });
  await knows(lost.node!, ["w"]);
  await remove(lost.node!, "x", { unknown: true });
  await waitFor("a new key at the worker", () => keysOf(worker), (it) => it.length === 2);
  await lost.node!.stop();

  const node = await successor.start([worker], 0, { plugins });
  await waitFor("the earlier removal", () => node.get(identity).removals.count("x") === 1);
  await remove(node, "y", { unknown: true });
  await waitFor(
    "the successor's new key at the worker",
    () => Promise.all([keysOf(successor), keysOf(worker)]),
    ([made, taken]) => made.length === 2 && made.every((it) => taken.includes(it)),
  );
});

clusterTest("a change of the gossip key that a restart cut short is made after it", async () => {
  await using own = await cluster(["a", "b"]);
  const [a, b] = own.machines as [Machine, Machine];
  const plugins = { swim: { bindAddress: "127.0.0.1:0" } };
  await a.start([], 0, { plugins });
  await b.start([a], 0, { plugins });
  await knows(a.node!, ["b"]);
  const firstOf = async ({ stateDir }: Machine): Promise<string> =>
    JSON.parse(await Deno.readTextFile(clusterPaths(stateDir).gossipKeyring))[0];
  const known = await firstOf(b);
  await remove(a.node!, "b");
  await a.node!.stop();
  assert.equal(await firstOf(a), known, "the new key was not in use yet");
  await a.start([], 0, { plugins });
  await waitFor("a gossip key that b lacks", async () => await firstOf(a) !== known);
});

clusterTest(
  "what both sides of a partition remove at once is removed by all when it heals",
  async () => {
    await using own = await cluster(["a", "b"]);
    const [a, b] = own.machines as [Machine, Machine];
    const plugins = { swim: { bindAddress: "127.0.0.1:0" } };
    const [nodeA, nodeB] = [await a.start([], 0, { plugins }), await b.start([], 0, { plugins })];
    for (const id of ["x", "y"]) await remove(nodeA, id, { unknown: true });
    await remove(nodeB, "z", { unknown: true });
    await nodeB.cluster.join([nodeA.addresses[0]!]);
    const out = (node: Node) => `${node.get(identity).removals.list.map(({ id }) => id)}`;
    const keyOf = async ({ stateDir }: Machine): Promise<string> =>
      JSON.parse(await Deno.readTextFile(clusterPaths(stateDir).gossipKeyring))[0];
    await waitFor(
      "all removals at both nodes",
      () => [out(nodeA), out(nodeB)],
      (both) => both.every((it) => it === "x,y,z"),
    );
    const before =
      JSON.parse(await Deno.readTextFile(clusterPaths(own.authority.stateDir).gossipKeyring))[0];
    await waitFor(
      "a common new gossip key",
      async () => await keyOf(a) === await keyOf(b) && await keyOf(a) !== before,
    );
  },
);

clusterTest(
  "a node that does not run is removed with the key that it was certified for",
  async () => {
    await using own = await cluster(["a"]);
    const [nodeA] = await start(own.machines) as [Node];
    const request = () => ({
      id: "web",
      type: "rhizomorph" as const,
      publicKey: publicKeyOf(generatePrivateKey()),
    });
    const [old, heir] = [request(), request()];
    await nodeA.get(issuer).issue(old);
    await assert.rejects(nodeA.get(issuer).issue(heir), { code: "already_exists" });
    await assert.rejects(remove(nodeA, "web"), { code: "unknown_peer" });
    await remove(nodeA, "web", { unknown: true });
    for (const again of [old, { ...old, id: "other" }, { ...old, replace: true }]) {
      await assert.rejects(nodeA.get(issuer).issue(again), { code: "permission_denied" });
    }
    await nodeA.get(issuer).issue(heir);
  },
);

clusterTest(
  "a semi-node cannot keep removals from spreading by what it says of the gossip key",
  async () => {
    await using own = await cluster(["a", "b"]);
    const { authority, machines: [a] } = own as { machines: [Machine, Machine] } & typeof own;
    const [nodeA, nodeB] = await start(own.machines) as [Node, Node];
    await using liar = await certified(authority, nodeA, { id: "liar", type: "rhizomorph" });
    const node = await liar.start([a], 0, { type: "rhizomorph" });
    await node.cluster.join([nodeA.addresses[0]!, nodeB.addresses[0]!]);
    await knows(nodeA, ["liar"]);
    const key = new Uint8Array(32).fill(7).toBase64();
    for (const to of ["a", "b"]) {
      for (const epoch of [2 ** 49, 2 ** 50, 2 ** 52, 2 ** 53 - 1]) {
        const word = encode({ digest: "", epoch, key });
        await node.get(messenger).request(to, "node.removals", word);
      }
    }
    const { told } = await remove(nodeA, "liar");
    assert.deepEqual(told, ["b"]);
    assert.equal(nodeB.get(identity).removals.count("liar"), 1);
  },
);

clusterTest(
  "what a full node certifies of its own removals is worth nothing after one",
  async () => {
    await using own = await cluster(["a", "b"]);
    const [a, b] = own.machines as [Machine, Machine];
    const [nodeA, nodeB] = await start([a, b]) as [Node, Node];
    const files = nodePaths(b.stateDir, "b");
    const authority = {
      certificate: await Deno.readTextFile(files.intermediate),
      privateKey: await Deno.readTextFile(files.intermediateKey),
    };
    const privateKey = generatePrivateKey();
    const leaf = await issueNode({
      principal: { cluster: "test", type: "sclerotia", id: "b" },
      publicKey: publicKeyOf(privateKey),
      authority,
      validityMs: 86_400_000,
      names: [],
      removals: 999_999_999_999_999,
      host: createHost(),
    });
    const chain = [leaf, authority.certificate].map((it) =>
      Uint8Array.from(new X509Certificate(it).raw)
    );
    const body = encode({ purpose: "mycnet certificate 1" });
    const signature = Uint8Array.from(sign(null, body, privateKey));
    const answer = await nodeB.get(messenger)
      .request("a", "certificate.renew", encode([body, signature, chain]));
    const { certificate } = decode(answer) as { certificate: string };
    await remove(nodeA, "b");
    for (const path of [certificate, leaf + authority.certificate]) {
      const names = namesIn(parsePem(path, "what b has"));
      assert.match(nodeA.get(identity).removals.refusal(names)!, /"b" was removed/);
    }
  },
);

clusterTest(
  "a node that cannot write a removal down says so, and refuses the node all the same",
  async () => {
    await using own = await cluster(["a", "b"]);
    const [a, b] = own.machines as [Machine, Machine];
    const [nodeA] = await start([a, b]) as [Node];
    await Deno.mkdir(nodePaths(a.stateDir, "a").removed); // Nothing can be written where a folder is.
    const { isRemoved, problem } = await remove(nodeA, "b");
    assert.ok(isRemoved && problem !== undefined);
    assert.match(nodeA.health().reasons.join(), /cannot save the removal list/);
    await assert.rejects(b.node!.cluster.join([nodeA.addresses[0]!]), /"b" was removed/);
  },
);

clusterTest(
  "of two machines that got one name from two full nodes, everybody keeps the first",
  async () => {
    await using own = await cluster(["a", "b"]);
    const [a, b] = own.machines as [Machine, Machine];
    const [nodeA, nodeB] = [await a.start(), await b.start()]; // They have not met yet.
    const web = { id: "web", type: "rhizomorph" } as const;
    await using first = await certified(own.authority, nodeA, web);
    // Claims count seconds.
    const second = Math.floor(Date.now() / 1000);
    await waitFor("the next second", () => Date.now() / 1000 >= second + 1);
    await using later = await certified(own.authority, nodeB, web);
    // Each begins where its name came from, and the one that came later is also the later start.
    const early = await first.start([a], 0, web);
    const late = await later.start([b], 0, web);
    const name = (text: string) => () => new TextEncoder().encode(text);
    await using _early = early.handle("custom.who", name("the first"));
    await using _late = late.handle("custom.who", name("the later"));
    const answers = (node: Node, who: string) =>
      waitFor(`an answer from ${who}`, async () => {
        const answer = node.request("web", "custom.who", new Uint8Array(0));
        return await answer.then((it) => new TextDecoder().decode(it), String) === who;
      });
    await answers(nodeA, "the first");
    await answers(nodeB, "the later");
    const taken = /another machine has a stronger claim to the node id "web"/;
    const greeter = defineService("greeter", {
      version: 1,
      methods: { who: { input: z.null(), output: z.string() } },
    });
    await using _served = early.serve(greeter, { who: () => "the first" });
    await assert.rejects(late.cluster.join([nodeA.addresses[0]!]), taken);
    await early.cluster.join([nodeB.addresses[0]!]);
    await answers(nodeB, "the first");
    await assert.rejects(late.cluster.join([nodeB.addresses[0]!]), taken);
    assert.match(late.health().reasons.join(), taken);
    // What the other has said of itself does not stand in the way.
    await waitFor("the service of the first", async () => {
      const answer = nodeB.client(greeter).who(null);
      return await answer.then((it) => it === "the first", () => false);
    });
    assert.deepEqual(first.healthProblems(), []);
  },
);

clusterTest("a removed node closes its public gateway, also after a restart", async () => {
  await using own = await cluster(["a", "b"]);
  const [a, b] = own.machines as [Machine, Machine];
  const port = freePort();
  const plugins = {
    "public-gateway": { bindAddress: `127.0.0.1:${port}`, services: ["shop"], anonymous: ["shop"] },
  };
  const isClosed = () =>
    Deno.connect({ hostname: "127.0.0.1", port }).then((it) => (it.close(), false), () => true);
  const nodeA = await a.start();
  await b.start([a], 0, { plugins });
  await knows(nodeA, ["b"]);
  assert.equal(await isClosed(), false);
  await remove(nodeA, "b");
  await waitFor("the port to close", isClosed);
  await b.node!.stop();
  await b.start([a], 0, { plugins });
  await waitFor("the port to close again", isClosed);
});

const holdersOfNode = capability("holders of the node");

clusterTest("a dead voter and host that has a removed node's id is still missed", async () => {
  await using own = await cluster(["a", "b", "c"]);
  const [a, b] = own.machines;
  const nodeA = await a.start([], 0, { plugins: { raft: { bootstrap: true } } });
  await remove(nodeA, "c", { unknown: true });
  await using heir = await certified(own.authority, nodeA, { id: "c", type: "sclerotia" });
  const reader = definePlugin({
    name: "reader",
    provides: holdersOfNode,
    needs: { holders: live(holders) },
    config: z.strictObject({}),
    setup: ({ needs }) => needs.holders,
  });
  const nodeB = await b.start([a], 0, { plugins: { reader: { use: reader } } });
  const methods = { read: { input: z.void(), output: z.int() } };
  const counter = defineSession("counter", { version: 1, shards: 1, state: z.int(), methods });
  for (const node of [nodeA, nodeB, await heir.start([a])]) {
    node.host(counter, { create: () => 0, read: (_, { state }) => state });
  }
  await waitFor("three voters", () => nodeB.get(coordination).status(), (status) => {
    return status.voters.length === 3;
  });
  await waitFor("three copies in sync", () => nodeB.get(replicationLog).status(), ([log]) => {
    return log.shards[0].copies.map((it) => it.role).sort().join() === "backup,backup,primary";
  });

  await heir.node.stop();
  await waitFor("c's link to close", () => nodeB.get(peers).link("c") === undefined);
  const holdings = () => [...nodeB.get(holdersOfNode)].flatMap((it) => it.holdings("short"));
  await waitFor("b's vote and copy to wait for c", holdings, (all) => {
    return all.filter((it) => it.redundancy === "lost").length === 2;
  });
});

const minimal = { defaults: false };
const linked = (node: Node, id: string) =>
  waitFor(`a link to ${id}`, () => node.get(peers).link(id));

clusterTest("a node without services is removed again after it has reused an id", async () => {
  await using own = await cluster(["a"]);
  const node = await own.machines[0].start();
  await remove(node, "w", { unknown: true });
  await using second = await certified(own.authority, node, { id: "w", type: "rhizomorph" });
  await second.start(own.machines, 0, minimal);
  await linked(node, "w");
  assert.equal(node.get(nodeRemoval).plan("w").isRemoved, false);
  await remove(node, "w");
  await waitFor("w to be refused", () => second.node.health().status === "unhealthy");
});

clusterTest("a node without services outlasts the removal of its issuer, and renews", async () => {
  await using own = await cluster(["a", "b"]);
  const [a, b] = await start(own.machines);
  await using worker = await certified(own.authority, b, { id: "w", type: "rhizomorph" });
  await worker.start(own.machines, 0, minimal);
  await linked(a, "w");
  assert.deepEqual((await remove(a, "b")).certified, [{ id: "w", type: "rhizomorph" }]);
  const issuerOf = async () => namesIn(await worker.chain())[1].id;
  await waitFor("a certificate from a", issuerOf, (it) => it === "a");
});

clusterTest("the gossip key changes after a removal by a full node without gossip", async () => {
  await using own = await cluster(["a", "b"]);
  const [a, b] = own.machines;
  await b.start([], 0, { plugins: { swim: { bindAddress: "127.0.0.1:0" } } });
  await linked(await a.start([b], 0, minimal), "b");
  await remove(a.node, "x", { unknown: true });
  const keys = async () =>
    JSON.parse(await Deno.readTextFile(clusterPaths(b.stateDir).gossipKeyring));
  await waitFor("a new key at b", keys, (it) => it.length === 2);
});
