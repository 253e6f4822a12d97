/** What spores are good for, with real certificates, sockets and files. */
import { encode } from "@mycnet/protocols/codec";
import assert from "node:assert/strict";
import { Buffer } from "node:buffer";
import { z } from "zod";
import type { NewNode } from "../../../plugins/cluster/identity/authority.ts";
import { explain } from "../../../plugins/spores/routes.ts";
import { defineService, type MycnetConfig, type Node } from "../../../mod.ts";
import { balancer, coordination, providePlugin, spores } from "../../../plugin.ts";
import { exchange, probe } from "./probe.ts";
import { testAuthority } from "../../harness/test_ca.ts";
import { clusterTest } from "../../harness/leaks.ts";
import { Machine } from "../../harness/machine.ts";
import { waitFor } from "../../harness/wait.ts";

const founder = { raft: { bootstrap: true } };
const dayMs = 86_400_000;

/** Machines that know where the seed file is, and nobody's address. */
async function site(nodes: readonly NewNode[], cluster = "test") {
  const stack = new AsyncDisposableStack();
  const authority = stack.use(await testAuthority([], { cluster }));
  await authority.issue(nodes);
  const machines: Record<string, Machine> = {};
  for (const { id } of nodes) machines[id] = stack.use(await Machine.create(authority, id));
  const location = `${authority.stateDir}/seeds/seed.json`;
  const seed = { location, interval: 200, keep: 2 };
  return {
    location,
    machines,
    start: (id: string, more: MycnetConfig["plugins"] = {}, clockMs = 0) =>
      machines[id].start([], clockMs, { plugins: { seed, probe, ...more } }),
    [Symbol.asyncDispose]: () => stack.disposeAsync(),
  };
}

const inSeed = (node: Node, id: string) => node.get(spores).table.tier("seed").has(`node/${id}`);
const reasonsOf = (node: Node) => node.health().reasons.join("\n");
const flagsOf = (node: Node) => node.store("flags", z.string(), { tier: "latent" });
const statusOf = (node: Node) => node.get(coordination).status().catch(() => undefined);

/** The seed file of a cluster of one. */
async function seedOf(cluster: string): Promise<string> {
  await using other = await site([{ id: "z" }], cluster);
  const z = await other.start("z", founder);
  await waitFor("the seed file", () => inSeed(z, "z"));
  return await Deno.readTextFile(other.location);
}

clusterTest(
  "nodes that know no address form a cluster, and again when every address has changed",
  async () => {
    const ids = ["a", "b", "c"];
    await using it = await site(ids.map((id) => ({ id })));
    const before = await Promise.all(ids.map((id) => it.start(id, id === "a" ? founder : {})));
    await waitFor("three voters", async () => (await statusOf(before[0]))?.spare === 1);
    await waitFor("all nodes in the seed", () => ids.every((id) => inSeed(before[0], id)));
    await before[0].store("s", z.int()).set("x", 1);
    await Promise.all(before.map((node) => node.stop()));
    const after = await Promise.all(ids.map((id) => it.start(id)));
    for (const node of after) {
      assert.equal(
        await node.store("s", z.int()).get("x", { timeout: "60s" }),
        1,
      );
    }
  },
);

clusterTest(
  "a seed file that is torn, stale, foreign or exchanged is passed over for its copies",
  async () => {
    const [foreign, forged] = await Promise.all([seedOf("other"), seedOf("test")]);
    await using it = await site([{ id: "a" }, { id: "b", type: "rhizomorph" }]);
    let a = await it.start("a", founder);
    await waitFor("the seed file", () => inSeed(a, "a"));
    const older = await Deno.readTextFile(it.location);
    let b = await it.start("b");
    await waitFor("a newer seed file", () => inSeed(b, "b"));
    await a.stop();
    const good = await Deno.readTextFile(it.location);
    const parsed = JSON.parse(good);
    const cases = [
      [older, /older than a version that was read/],
      [good.slice(0, 500), /incomplete or not a seed file/],
      [
        JSON.stringify({ ...parsed, spores: parsed.spores.slice(0, -1) }),
        /spores do not match the signed hash/,
      ],
      [forged, /unknown CA/],
      [foreign, /belongs to cluster "other"/],
    ] as const;
    for (const [text, reason] of cases) {
      await Deno.writeTextFile(it.location, text);
      if (text !== older) b = await b.stop().then(() => it.start("b"));
      assert.match((await exchange(b, "seed")).refused[0].reason, reason);
      assert.match(reasonsOf(b), reason);
      assert.deepEqual(["a", "b", "z"].map((id) => inSeed(b, id)), [true, true, false]);
    }

    await Deno.writeTextFile(it.location, good);
    b = await b.stop().then(() => it.start("b", {}, 22 * dayMs));
    assert.match((await exchange(b, "seed")).refused[0].reason, /expired/);
    assert.equal(inSeed(b, "a"), false);
    await b.stop();

    await Deno.writeTextFile(it.location, "torn");
    a = await it.start("a");
    await waitFor(
      "the writer to repair the file",
      () => Deno.readTextFileSync(it.location) !== "torn",
    );
    await waitFor(
      "an exchange that sends nothing",
      async () => (await exchange(a, "seed")).sent === 0,
    );
    await Deno.writeTextFile(`${it.location}~`, foreign);
    await Deno.rename(`${it.location}~`, it.location);
    await exchange(a, "seed");
    assert.equal(await Deno.readTextFile(it.location), foreign, "another cluster's is left alone");
    const names = [...Deno.readDirSync(it.location.replace(/[^/]+$/, ""))].map(({ name }) =>
      name.slice(9)
    );
    assert.deepEqual(names.sort(), ["", ".1", ".2", ".at-a"]);
  },
);

clusterTest(
  "of two histories with one epoch the second stops and asks, and a higher epoch wins",
  async () => {
    await using it = await site([{ id: "a" }, { id: "b" }]);
    const plugins = { ...founder, primary: { interval: 200 } };
    let a = await it.start("a", plugins);
    await waitFor("the seed file", () => inSeed(a, "a"));
    await a.stop();
    const written = await Deno.readTextFile(it.location);
    const b = await it.start("b", { ...plugins, admin: { bindAddress: "127.0.0.1:0" } });
    await waitFor(
      "b to report the conflict",
      () => reasonsOf(b),
      (it) => /same recovery epoch 0: run/.test(it),
    );
    assert.equal(await Deno.readTextFile(it.location), written);
    assert.equal(b.get(spores).table.tier("primary").size, 0);

    const token = (await Deno.readTextFile(`${it.machines.b.dir}/admin.token`)).trim();
    const headers = { authorization: `Bearer ${token}` };
    await (await fetch(`${b.adminAddress}/api/v1/coordination/state/recover`, {
      method: "POST",
      headers,
    })).text();
    await waitFor(
      "b to write the seed file",
      () => inSeed(b, "b") && !/history/.test(reasonsOf(b)),
    );
    const { id } = (await statusOf(b))!.history!;
    a = await it.start("a", { primary: plugins.primary });
    await waitFor("a to give way", () => {
      const keys = [...a.get(spores).table.tier("primary").keys()];
      return `${keys.filter((key) => key.startsWith("network/"))}` === `network/${id}`;
    });

    const [{ spores: ranked }] = explain(b.get(spores), "node/b").subjects;
    const firsts = ranked.filter((it, at) => it.tier !== ranked[at - 1]?.tier);
    assert.deepEqual(firsts.map((it) => `${it.tier} ${it.lostBy}`), [
      "primary undefined",
      "seed tier",
      "latent tier",
    ]);
  },
);

clusterTest(
  "a removed node leaves every tier and signs nothing more; what it had set is adopted",
  async () => {
    await using it = await site([{ id: "a" }, { id: "b", type: "rhizomorph" }, {
      id: "c",
      type: "rhizomorph",
    }]);
    const a = await it.start("a", { ...founder, primary: { interval: 200 } });
    const b = await it.start("b");
    const { table, merge } = a.get(spores);
    await flagsOf(b).set("x", "by b");
    await waitFor(
      "the news at a",
      async () => table.about("node/b").length === 3 && await flagsOf(a).get("x"),
    );
    await a.cluster.remove("b");
    assert.deepEqual(table.about("node/b"), []);
    const late = b.get(spores).sign("latent", {
      kind: "store",
      subject: "flags/x",
      body: new Uint8Array(),
    });
    const { refused: [{ check, isFault }] } = await merge("latent", [late.signed], "a friend");
    assert.deepEqual([check, isFault], ["cryptographic", false]);
    const c = await it.start("c");
    await waitFor("b's flag at c", () => flagsOf(c).get("x"), (it) => it === "by b");
    await waitFor(
      "b to leave the store",
      async () =>
        (await a.get(coordination).read("spores")).entries.every(({ key }) => key !== "node/b"),
    );
  },
);

clusterTest("balancers and policy go by the trust of certificates", async () => {
  await using it = await site([{ id: "a" }, {
    id: "b",
    type: "rhizomorph",
    tags: { trust: "20" },
  }]);
  const seen: Record<string, number | undefined> = {};
  const use = providePlugin("spy", balancer, {
    id: "spy",
    select: (all) => (all.forEach(({ id, trust }) => seen[id] = trust), 0),
  });
  const a = await it.start("a", { ...founder, spy: { use }, services: { balancer: "spy" } });
  const b = await it.machines.b.start([it.machines.a], 0, { metadata: { trust: "100" } });
  const vault = defineService("vault", {
    version: 1,
    methods: { open: { input: z.void(), output: z.void() } },
  });
  for (const node of [a, b]) node.serve(vault, { open() {} }, { allow: [{ minTrust: 21 }] });
  await waitFor("both candidates", () => a.route("vault") && seen.a && seen.b);
  assert.deepEqual(seen, { a: 100, b: 20 });
  await a.client(vault).open(undefined, { node: "b" });
  await assert.rejects(b.client(vault).open(undefined, { node: "a" }), {
    code: "permission_denied",
  });
});

clusterTest(
  "whoever passes a spore on cannot pad it at the cost of its origin's room",
  async () => {
    await using it = await site([{ id: "a" }]);
    const { sign, merge } = (await it.start("a", { seed: false })).get(spores);
    const [bytes, signature, chain] =
      sign("latent", { kind: "store", subject: "flags/x", body: Uint8Array.of(1) }).signed;
    const { refused } = await merge(
      "latent",
      [[bytes, signature, [...chain, chain[0]]]],
      "a client",
    );
    assert.deepEqual(refused.map((it) => [it.check, it.isFault]), [["cryptographic", true]]);
  },
);

clusterTest(
  "adopting an intruder's flood neither stalls a full node nor takes its room",
  async () => {
    await using it = await site([{ id: "a" }, { id: "b", type: "rhizomorph" }]);
    const a = await it.start("a", { ...founder, spores: { maxRecords: 200 } });
    const b = await it.start("b");
    const { table } = a.get(spores);
    const by = (id: string) =>
      table.range(1).filter(({ spore }) => spore.kind === "store" && spore.origin === id).length;
    for (let at = 0; at < 100; at++) await flagsOf(b).set(`${at}`, "junk");
    await waitFor("b's spores at a", () => by("b"), (count) => count === 100);
    await a.get(spores).catchingUp(); // A watch starts only after that.
    const counts = (async () => {
      for await (const _ of flagsOf(a).watchAll()) if (by("a") > 0) return by("a");
    })();
    await a.cluster.remove("b");
    await waitFor("a to adopt all", () => by("a"), (count) => count === 100);
    await flagsOf(a).set("mine", "fits");
    assert.ok((await counts)! < 100);
  },
);

clusterTest("a full node adopts the values on its disk whose signers count no more", async () => {
  await using it = await site([{ id: "a" }, { id: "b", type: "rhizomorph" }]);
  let a = await it.start("a", founder);
  await flagsOf(await it.start("b")).write({ x: "by b", y: "to rot" });
  const path = `${it.machines.a.dir}/store/spores`;
  const kept = async () => Buffer.from(await Deno.readFile(path).catch(() => []));
  await waitFor("the spores on disk", async () => {
    const bytes = await kept();
    return bytes.includes("by b") && bytes.includes("to rot");
  });
  const before = await kept();
  before[before.indexOf("to rot")]++;
  await a.cluster.remove("b");
  await a.stop();
  await Deno.writeFile(path, before); // As if it had been killed before it wrote again.
  a = await it.start("a");
  assert.deepEqual((await flagsOf(a).list()).map((it) => it.value), ["by b"]);
});

clusterTest(
  "a signature that was spoilt in the store or beside the seed is written anew",
  async () => {
    await using it = await site([{ id: "a" }]);
    const a = await it.start("a", { ...founder, primary: { interval: 200 } });
    const { table } = a.get(spores);
    await waitFor("a spore in every tier", () => table.about("node/a").length === 3);
    const wrong = new Uint8Array(64);
    const left = JSON.parse(await Deno.readTextFile(`${it.location}.at-a`));
    left.spores[0][1] = wrong.toBase64();
    await Deno.writeTextFile(`${it.location}.at-a`, JSON.stringify(left));
    const value = encode(table.about("node/a")[0].spore.signed.with(1, wrong));
    await a.get(coordination).commit({ then: [{ table: "spores", key: "node/a", value }] });
    await exchange(a, "seed");
    await exchange(a, "primary");
    const { entries } = await a.get(coordination).read("spores");
    assert.deepEqual([
      Deno.readTextFileSync(`${it.location}.at-a`).includes(wrong.toBase64()),
      entries.some((it) => it.value?.toHex() === value.toHex()),
    ], [false, false]);
  },
);

clusterTest("a writer that cannot write the seed leaves that to another", async () => {
  await using it = await site([{ id: "a" }, { id: "b" }]);
  const a = await it.start("a", {
    ...founder,
    seed: { location: "/dev/null/seed", interval: 200 },
  });
  await it.machines.a.said("This node was elected leader");
  const plugins = { seed: { location: it.location, interval: 200 } };
  const b = await it.machines.b.start([it.machines.a], 0, { plugins });
  await waitFor("b to write the seed file", () => inSeed(b, "a"));
  assert.match(reasonsOf(a), /the seed file/);
});

clusterTest(
  "a seed that cannot be read is passed over for its copies, and a neglected one is told of",
  async () => {
    await using it = await site([{ id: "a" }, { id: "b", type: "rhizomorph" }]);
    const a = await it.start("a", founder);
    await waitFor("the seed file", () => inSeed(a, "a"));
    await a.stop();
    let b = await it.start("b", {}, dayMs);
    await exchange(b, "seed");
    const reasons = reasonsOf(b);
    await b.stop();
    await Deno.remove(it.location);
    await Deno.symlink(it.location, it.location);
    b = await it.start("b");
    await assert.rejects(exchange(b, "seed"));
    assert.deepEqual([inSeed(b, "a"), /it has not been updated for 24 hours/.test(reasons)], [
      true,
      true,
    ]);
  },
);
