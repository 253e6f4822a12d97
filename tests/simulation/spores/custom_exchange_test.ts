// Services and latent stores on a user's exchange, with the built-in gossip switched off.
import assert from "node:assert/strict";
import { z } from "zod";
import { definePlugin, repeatEvery, sporeExchange, spores } from "../../../core/mod.ts";
import { defineService } from "../../../mod.ts";
import { simulatedNode } from "../../../simulation.ts";
import { scenario } from "../harness.ts";
import { passDays } from "./long_absences.ts";

const once = { seeds: 1, runs: 1, maxVirtualMs: 7_200_000 } as const;
const flagsOf = ({ value }) => value.store("flags", z.int(), { tier: "latent" });
const names = defineService("names", {
  version: 1,
  methods: { get: { input: z.null(), output: z.string() } },
});

/** An exchange through a board on which each node posts its table. Sessions are 5 s apart. */
function boardExchange(tier = "latent") {
  const board = { posts: new Map(), isDown: false };
  const use = definePlugin({
    name: "board",
    summary: "Exchanges spores through memory.",
    provides: sporeExchange,
    needs: { spores },
    config: z.strictObject({ self: z.string() }),
    setup({ id, host, own, config, needs: { spores } }) {
      const exchange = async (signal) => {
        await host.sleep(10, signal);
        if (board.isDown) throw new Error("the board is down");
        const signed = [...spores.table.tier(tier).values()].map((it) => it.spore.signed);
        board.posts.set(config.self, { signed, at: host.wallTime() });
        const posts = [...board.posts];
        const ages = new Map(posts.map(([node, { at }]) => [node, host.wallTime() - at]));
        const all = posts.flatMap(([, it]) => it.signed);
        return { ...await spores.merge(tier, all, "board", ages), tier, partner: "board" };
      };
      const { signal } = new AbortController();
      own(repeatEvery(host, () => 5000, () => void exchange(signal).catch(() => {})));
      return { id, tier, exchange };
    },
  });
  const start = (sim, id, type = "rhizomorph") => {
    const plugins = {
      latent: false,
      spores: { ttl: "60s", maxSkew: "2d" },
      board: { use, config: { self: id } },
    };
    return sim.node(id, simulatedNode({ node: { type }, plugins }));
  };
  return { board, start };
}

scenario("a node's bound spores last as long as it runs, without a link", once, async (sim) => {
  const { start } = boardExchange();
  const server = await start(sim, "server");
  const other = await start(sim, "other");
  server.value.serve(names, { get: () => "server" });
  const held = other.value.get(spores).table.tier("latent");
  await sim.until(() => held.has("services/server") && held.has("node/server"));
  for (let steps = 0; steps < 30; steps++) {
    await sim.run(10_000);
    assert.ok(held.has("services/server"));
  }
  sim.crash("server");
  await sim.run(90_000);
  assert.deepEqual([...held.keys()].filter((it) => it.endsWith("/server")), []);
});

scenario("a new server is found, and a graceful stop fails no call", once, async (sim) => {
  const { start } = boardExchange();
  const client = (await start(sim, "caller")).value.client(names);
  const servers = [await start(sim, "one"), await start(sim, "two")];
  for (const { value } of servers) value.serve(names, { get: () => value.id });
  await sim.run(15_000);
  const answered = new Set();
  let stopping;
  for (let calls = 0; calls < 600; calls++) {
    if (calls === 100) stopping = servers[0].stop();
    for (const it of await Promise.all([client.get(null), client.get(null)])) answered.add(it);
    await sim.run(5);
  }
  await stopping;
  assert.equal(answered.size, 2);
});

scenario("a short job reads at once, and its write outlasts an outage", once, async (sim) => {
  const { board, start } = boardExchange();
  const hub = await start(sim, "hub", "sclerotia");
  await flagsOf(hub).set("before", 1);
  await sim.run(10_000);
  const job = await start(sim, "job");
  const clock = () => job.value.get(spores).now.monotonicMs;
  const startedMs = clock();
  assert.equal(await flagsOf(job).get("before"), 1);
  assert.ok(clock() - startedMs < 100);
  await flagsOf(job).set("done", 1);
  board.isDown = true;
  const stopping = job.stop();
  await sim.run(3000);
  board.isDown = false;
  await stopping;
  await sim.run(10_000);
  assert.equal(await flagsOf(hub).get("done"), 1);
});

scenario("a deletion outlasts an outage of nine days, and then expires", once, async (sim) => {
  const { board, start } = boardExchange();
  const nodes = [await start(sim, "hub", "sclerotia"), await start(sim, "site")];
  const [hub, site] = nodes;
  await flagsOf(hub).set("deleted", 1);
  await sim.run(20_000);
  board.isDown = true;
  await flagsOf(site).delete("deleted");
  await passDays(sim, nodes);
  board.isDown = false;
  await sim.run(30_000);
  assert.equal(await flagsOf(hub).get("deleted"), undefined);
  await passDays(sim, nodes);
  assert.deepEqual(site.value.get(spores).table.about("store/flags/deleted"), []);
});

scenario("health names the remedy if no exchange carries the latent tier", once, async (sim) => {
  const { value } = await boardExchange("seed").start(sim, "alone");
  assert.match(value.health().reasons.join(), /no spore exchange of the latent tier.*"latent": {}/);
});
