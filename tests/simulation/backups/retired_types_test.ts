// A backup leaves out a type that no node hosts any more, but none whose hosts are only away.
import assert from "node:assert/strict";
import { defineSession } from "../../../mod.ts";
import { createHost } from "../../../core/kernel/real_host.ts";
import { readBlocks } from "../../../plugins/shared/backup/file.ts";
import { summarize } from "../../../plugins/shared/backup/summary.ts";
import { scenario } from "../harness.ts";
import { item, Items, once } from "../indexes/fixture.ts";

const { session: { state }, methods: { get } } = item();
const cart = defineSession("cart", { version: 1, shards: 2, state, methods: { get } });
const hostCart = (host) => host.value.host(cart, { create: () => ({}), get: () => ({}) });

scenario("only a retired type is left out, and the file says so", once, async (sim) => {
  const items = await Items.start(sim, "abc", item());
  const contents = async () => {
    const summary = await summarize(readBlocks(await items.backUp(), "file", createHost()));
    return [summary.types.map((it) => it.name), summary.omittedTypes];
  };
  const [, , c] = items.hosts;
  await hostCart(c).whenReady();
  await items.set("ada", { rank: 1 });
  await c.stop();
  await assert.rejects(items.backUp(), { code: "unavailable", message: /"cart"/ });

  await c.start();
  const duringStart = contents();
  await sim.run(10_000);
  const hosted = hostCart(c);
  assert.deepEqual(await duringStart, [["cart", "item"], undefined]);

  await hosted[Symbol.asyncDispose]();
  assert.deepEqual(await contents(), [["item"], ["cart"]]);
  const sinceMs = sim.now;
  const file = await items.backUp();
  assert.ok(sim.now - sinceMs < 2000);
  await items.set("ada", { rank: 2 });
  assert.deepEqual((await items.restore(file)).omittedTypes, ["cart"]);
  assert.deepEqual(await items.session("ada").get(), { rank: 1 });
});
