// Runs plugins that were written for the first release in current nodes.
import assert from "node:assert/strict";
import { types } from "node:util";
import { z } from "zod";
import { withMembers } from "../../core/kernel/with_members.ts";
import {
  createNode,
  defineService,
  messages,
  type Node,
  type NodeEvent,
  type NodeOptions,
  servicesPlugin,
} from "../../mod.ts";
import * as plugin from "../../plugin.ts";
import { simulate, simulatedNode } from "../../simulation.ts";
import { createTestCluster } from "../../testing.ts";
import { clusterTest } from "../harness/leaks.ts";
import { tempFolder } from "../harness/processes.ts";
import * as old from "../integration/api/types/first_release.ts";

const greeter = defineService("greeter", {
  version: 1,
  methods: { hello: { input: z.string(), output: z.string() } },
});
const bytes = Uint8Array.of(1, 2, 3);

/** Puts a wrapper in front of each built-in provider that has one. */
const wrapWith = (wrappers: readonly plugin.Plugin<unknown>[]): NodeOptions["adapt"] => (entries) =>
  entries.flatMap((entry) => {
    const wrapper = wrappers.find((it) => it.provides.id === entry.plugin.provides.id);
    if (wrapper === undefined) return [entry];
    const moved = { ...entry.plugin, provides: old.inner(entry.plugin.provides) };
    return [{ ...entry, plugin: moved }, { id: wrapper.name, plugin: wrapper }];
  });

clusterTest("nodes call and send through providers that lack the newer members", async () => {
  const errors: string[] = [];
  const start = (id: string): Promise<Node> =>
    createNode({
      config: false,
      host: old.ownHost((level, message) => void (level === "error" && errors.push(message))),
      adapt: wrapWith(old.wrappers),
      node: { id, bindAddress: "127.0.0.1:0" },
      plugins: {
        "identity": { insecure: true, folder: false },
        "tls": false,
        "tcp": { insecure: true },
        "admin": false,
        "http-gateway": false,
      },
    });
  await using a = await start("a");
  await using b = await start("b");
  a.serve(greeter, { hello: (name) => `Hello, ${name}` });
  a.handle("custom.echo", (it) => it);
  await b.cluster.join(a.addresses);
  for (const node of [a, b]) {
    assert.equal(await node.client(greeter).hello(node.id), `Hello, ${node.id}`);
    assert.deepEqual(await node.request("a", "custom.echo", bytes), bytes);
    await node.send("a", "custom.echo", bytes, { reliability: "high" });
  }
  assert.deepEqual(await b.broadcast("custom.echo", bytes), { sent: 1, failed: [] });
  const listing = b.get(plugin.services).list().find((it) => it.service.name === "greeter");
  assert.deepEqual(listing?.older, []);
  assert.deepEqual(b.get(plugin.services).statistics!(), []);
  assert.equal(b.get(plugin.peers).healthStatistics!("a")?.health, "healthy");
  assert.equal(b.get(plugin.identity).removals.count("a"), 0);
  assert.equal(b.get(plugin.delivery).deadLetters(1).count, 0);
  assert.equal(b.get(plugin.nodeControl).ready, true);
  assert.throws(() => b.get(plugin.services).setRoute("greeter", {}), /does not implement/);
  assert.equal(b.health().status, "healthy");
  await a.drain({ timeout: 100 });
  assert.deepEqual(errors, []);
});

for (
  const [token, oldName, newName] of [
    [plugin.services, "figures", "statistics"],
    [plugin.peers, "vitals", "healthStatistics"],
  ] as const
) {
  clusterTest(`a provider of ${oldName} or ${newName} answers under both names`, async () => {
    const answer: never[] = [];
    const method = () => answer;
    const cases = [
      { [oldName]: method, [newName]: undefined },
      { [oldName]: undefined, [newName]: method },
      { [oldName]: method }, // A wrapper that forwards the name that it does not know.
      { [oldName]: method, [newName]: undefined, chains: undefined, ids: undefined },
    ];
    for (const overrides of cases) {
      const wrapper = plugin.definePlugin({
        name: "wrapper",
        summary: "Delegates all but the overrides.",
        provides: token as plugin.Capability<object>,
        needs: { it: old.inner<object>(token) },
        config: z.strictObject({}),
        setup: ({ needs }) => withMembers<object>(needs.it, {}, overrides),
      });
      await using node = await createNode({ config: false, adapt: wrapWith([wrapper]) });
      const provider = node.get<object>(token);
      for (const name of [oldName, newName]) {
        assert.equal(Reflect.get(provider, name)(node.id), answer, name);
      }
    }
  });
}

// `deno check` fails here if an implementation with only the old names stops being one.
({} as Omit<plugin.Services, "statistics">) satisfies plugin.Services;
({} as Omit<plugin.Peers, "healthStatistics">) satisfies plugin.Peers;

clusterTest("the built-in providers have the deprecated names without an adapter", async () => {
  await using node = await createNode({ config: false });
  const [services, peers] = [node.get(plugin.services), node.get(plugin.peers)];
  assert.deepEqual([services, peers].map(types.isProxy), [false, false]);
  assert.deepEqual(services.figures(), services.statistics!());
  assert.equal(peers.vitals(node.id)?.quality, 1);
  assert.equal(node.get(plugin.upkeep), node.get(plugin.maintenance));
});

clusterTest("Raft keeps its log over restarts in a store without reserve", async () => {
  await using folder = await tempFolder();
  const files = new old.MapStore();
  for (let run = 0; run < 3; run++) {
    await using node = await createNode({
      config: false,
      node: { id: "a", bindAddress: "127.0.0.1:0", stateDir: folder.path },
      plugins: {
        "identity": { insecure: true },
        "tls": false,
        "tcp": { insecure: true },
        "admin": false,
        "http-gateway": false,
        "file": { use: old.storePlugin(files) },
        "raft": { found: true },
      },
    });
    const counts = node.store("counts", z.int());
    assert.equal(await counts.get("runs") ?? 0, run);
    await counts.set("runs", run + 1);

    // Raft shares its message type with this one, under a route of its own.
    const received = Promise.withResolvers<string>();
    node.handle(messages.consensus, (it) => received.resolve(it.consensusType));
    await node.send("a", messages.consensus, { consensusType: "own" });
    assert.equal(await received.promise, "own");
  }
  assert.ok((await files.list()).some((name) => name.endsWith(".journal")));
});

clusterTest("a store without reserve gets in-place writes and partial reads", async () => {
  const plugins = { file: { use: old.storePlugin(new old.MapStore()) } };
  await using node = await createNode({ config: false, plugins });
  const store = node.get(plugin.store);
  {
    await using file = await store.reserve("data", 8);
    await assert.rejects(store.reserve("data", 8), { code: "already_exists" });
    await file.write(0, bytes);
    await file.write(5, bytes);
    await file.write(1, Uint8Array.of(9));
    await assert.rejects(file.write(6, bytes), { code: "invalid_argument" });
  }
  assert.deepEqual(await store.read("data"), Uint8Array.of(1, 9, 3, 0, 0, 1, 2, 3));
  assert.deepEqual(await store.read("data", { offset: 6, length: 9 }), Uint8Array.of(2, 3));
  await using again = await store.reserve("data", 0);
  assert.equal(again.size, 8);
  assert.match(store.locate("data"), /^data in the store "map"$/);
});

clusterTest("routes get a visitor without rights when the caller passes none", async () => {
  const reader = plugin.definePlugin({
    name: "reader",
    summary: "Uses the current contracts.",
    provides: plugin.capability<plugin.LiveList<plugin.MemberStates>>("reader"),
    needs: { states: plugin.live(plugin.memberStates) },
    config: z.strictObject({}),
    setup({ needs, contribute }) {
      const routes = {
        path: "/who",
        fetch: (_request, visitor) => Response.json(visitor.administers),
      } satisfies plugin.AdminRoutes;
      contribute(plugin.adminRoutes, routes);
      return needs.states;
    },
  });
  await using node = await createNode({
    config: false,
    plugins: { reader, old: old.routerPlugin },
  });
  const response = await node.get(old.router)("/who", new Request("http://localhost/who"));
  assert.equal(await response.json(), false);
  const [states] = node.get(reader.provides);
  assert.deepEqual([states.stateOf("ghost"), states.phi("ghost")], ["suspect", undefined]);
  states.doubt("ghost");
});

clusterTest("the exported services plugin can be declared by value", async () => {
  await using cluster = await createTestCluster(2, {
    node: () => ({ plugins: { services: { use: servicesPlugin, config: { maxDepth: 4 } } } }),
  });
  cluster.nodes[0].serve(greeter, { hello: (name) => name });
  assert.equal(await cluster.nodes[1].client(greeter).hello("Ada"), "Ada");
});

clusterTest("a port reports its advertised address", async () => {
  await using node = await createNode({
    config: false,
    alone: false,
    plugins: {
      "identity": { insecure: true, folder: false },
      "tls": false,
      "admin": false,
      "http-gateway": false,
      "sockets": {},
    },
  });
  const bind = (advertiseAddress: string) =>
    node.get(plugin.sockets).bind({ bindAddress: "127.0.0.1:0", advertiseAddress });
  await using port = await bind("127.0.0.2:0");
  assert.match(port.address, /^127\.0\.0\.2:[1-9]\d*$/);
  await assert.rejects(bind("0.0.0.0:1"), { code: "address_invalid" });
});

Deno.test("a simulated node starts with a context that has no claims", async () => {
  await simulate({ seed: 1 }, async (sim) => {
    const a = await sim.node(
      "a",
      (host, { claims: _, ...context }) => simulatedNode()(host, context),
    );
    assert.equal(a.value.id, "a");
  });
});

Deno.test("a kernel completes its host, and types still demand the original members", async () => {
  await using kernel = new plugin.Kernel(old.ownHost());
  const cpu = plugin.capability<number>("cpu");
  const config = z.strictObject({});
  const common = { name: "cpu", summary: "Reads CPU time.", needs: {}, config };
  const reads = plugin.definePlugin({
    ...common,
    provides: cpu,
    setup: (it) => it.host.processorTime(),
  });
  await kernel.apply([{ id: "cpu", plugin: reads }]);
  assert.equal(kernel.get(cpu), 0);

  new old.MapStore() satisfies plugin.Provided<typeof plugin.store>;
  "node_failed" satisfies Extract<NodeEvent, { type: "node_left" | "node_failed" }>["type"];
  void ((full: plugin.Store) => plugin.providePlugin<plugin.Store>("explicit", plugin.store, full));
  // @ts-expect-error Consumers can rely on the newer members.
  new old.MapStore() satisfies plugin.Store;
  // @ts-expect-error The members of the first release are required.
  plugin.providePlugin("empty", plugin.store, { id: "empty" });
  // @ts-expect-error A token without a minimum demands its whole contract.
  plugin.definePlugin({ ...common, provides: cpu, setup: () => "0" });
});
