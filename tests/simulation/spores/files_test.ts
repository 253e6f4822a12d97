// The snapshot and the log of latent values, through crashes, stops and keys.
import assert from "node:assert/strict";
import { z } from "zod";
import { spores, store } from "../../../plugin.ts";
import { simulatedNode, type Simulation } from "../../../simulation.ts";
import { extendedScenario, scenario } from "../harness.ts";

const once = { seeds: 1, runs: 1 } as const;

/** Starts a node whose snapshot is large enough to have a log. */
async function start(sim: Simulation, { count = 300 } = {}) {
  const plugins = { file: {}, raft: true };
  const node = await sim.node("a", (host, context) => simulatedNode({ plugins })(host, context));
  const flags = () => node.value.store("flags", z.string(), { tier: "latent" });
  const files = () => node.value.get(store);
  const save = async (key: string, value: string | undefined) => {
    await flags().write({ [key]: value });
    await sim.run(3000);
  };
  for (let at = 0; at < count; at++) await flags().set(`${at}`, "old");
  await sim.run(3000);
  return { node, plugins, flags, files, save };
}

extendedScenario(
  "writes are appended, outlast a crash, and are folded by a stop",
  once,
  async (sim) => {
    const { flags, files, save } = await start(sim);
    const snapshot = await files().read("spores");
    for (let at = 0; at < 30; at++) await save(`${at}`, at === 0 ? undefined : "new");
    assert.deepEqual(await files().read("spores"), snapshot);
    const log = (await files().read("spores.log"))!;
    assert.ok(log.length < 10_000);
    await files().write("spores.log", log.subarray(0, -5));
    await sim.restart("a");
    const values = await Promise.all(["0", "28", "29"].map((it) => flags().get(it)));
    assert.deepEqual(values, [undefined, "new", "old"]);

    await save("28", "newer");
    await files().write("spores.log", log); // Only a fold can save the write now.
    await sim.stop("a");
    await sim.restart("a");
    assert.equal(await flags().get("28"), "newer");

    await files().write("spores.log", log); // It belongs to an earlier snapshot.
    await sim.restart("a");
    assert.equal(await flags().get("28"), "newer");
  },
);

scenario("a stop while the values are being read loses none", once, async (sim) => {
  const count = 1500;
  const { node, plugins, flags } = await start(sim, { count });
  plugins.raft = false; // Its start would outlast the reading.
  await sim.restart("a");
  const held = node.value.get(spores).table.tier("latent");
  await sim.until(() => held.size > 10);
  assert.ok(held.size < count);
  await sim.stop("a");
  await sim.restart("a");
  assert.equal(await flags().get(`${count - 1}`), "old");
});

scenario("the log is encrypted, and outlasts a missing and a rotated key", once, async (sim) => {
  const setKeys = (...fills: number[]) =>
    Deno.env.set(
      "MYCNET_STATE_KEY",
      fills.map((it) => new Uint8Array(32).fill(it).toBase64()).join(" "),
    );
  using _keys = { [Symbol.dispose]: () => Deno.env.delete("MYCNET_STATE_KEY") };
  setKeys(1);
  const { node, plugins, flags, files, save } = await start(sim);
  await save("0", "secret");
  const log = await files().read("spores.log");
  assert.ok(log && !new TextDecoder().decode(log).includes("secret"));
  plugins.raft = false; // It would refuse to start without its key.
  setKeys(2);
  await sim.restart("a");
  await save("0", "unsaved");
  assert.match(node.value.health().reasons.join(), /cannot save spores/);
  await sim.stop("a");
  for (const keys of [[2, 1], [2]]) {
    setKeys(...keys);
    await sim.restart("a");
    assert.equal(await flags().get("0"), "secret");
  }
});
