// Latent stores among hostile writers, wrong clocks and failing disks.
import { encode } from "@mycnet/protocols/codec";
import assert from "node:assert/strict";
import { z } from "zod";
import type { Node } from "../../../mod.ts";
import { type SporeDraft, spores } from "../../../plugin.ts";
import { type SimNode, simulatedNode, type Simulation } from "../../../simulation.ts";
import { scenario } from "../harness.ts";

const once = { seeds: 1, maxVirtualMs: 900_000 };
const dayMs = 86_400_000;
const flags = ({ value }: SimNode<Node>) => value.store("flags", z.string(), { tier: "latent" });
const alone = (sim: Simulation, id = "a") => sim.node(id, simulatedNode({ plugins: { file: {} } }));

async function restart(sim: Simulation, node: SimNode<Node>): Promise<void> {
  await sim.run(3000);
  node.crash({ connections: "reset" });
  await node.start();
  await sim.track("loading", node.value.get(spores).loaded);
}

scenario("more values than one message could hold outlast a crash", once, async (sim) => {
  const a = await alone(sim);
  for (let at = 0; at < 270; at++) await flags(a).set(`${at}`, "x".repeat(65_000));
  await restart(sim, a);
  assert.equal((await flags(a).list()).length, 270);
});

scenario("a start under a clock that is behind wipes nothing from the disk", once, async (sim) => {
  const a = await alone(sim);
  await flags(a).set("x", "kept");
  a.clock.step(-dayMs);
  await restart(sim, a);
  await flags(a).set("y", "so that the file is written");
  await restart(sim, a);
  a.clock.step(dayMs);
  await sim.run(40_000);
  assert.equal(await flags(a).get("x"), "kept");
});

scenario("a clock that leaps a year ahead and returns has ended nothing", once, async (sim) => {
  const a = await alone(sim);
  await flags(a).delete("x");
  for (const days of [365, -365]) {
    await sim.run(30_000);
    a.clock.step(days * dayMs);
  }
  assert.equal(a.value.get(spores).table.about("store/flags/x").length, 1);
});

scenario("a full disk is told of, and caught up with when it has room", once, async (sim) => {
  const a = await alone(sim);
  a.disk.full = true;
  await flags(a).set("x", "kept");
  await sim.run(5000);
  assert.match(a.value.health().reasons.join(), /cannot save spores to disk/);
  a.disk.full = false;
  await sim.run(30_000);
  await restart(sim, a);
  assert.equal(await flags(a).get("x"), "kept");
});

scenario("a value that is garbage does not end the watch of another key", once, async (sim) => {
  const a = await alone(sim);
  a.value.get(spores).publish({ kind: "store", subject: "flags/bad", body: Uint8Array.of(0xc1) });
  await flags(a).set("x", "good");
  const watched = flags(a).watch("x");
  assert.equal((await watched.next()).value!.value, "good");
  await watched.return();
});

const deletion = { kind: "store", subject: "flags/x", body: new Uint8Array() };
const entry = { type: "sclerotia", trust: 100, generation: 1, removals: 9, addresses: [] };
const services = Array(60).fill({ name: "s", version: 1, methods: Array(1024).fill({}) });
const hostile: readonly [what: string, draft: SporeDraft, reason: RegExp][] = [
  ["a deletion that never ends", deletion, /longer than a week/],
  ["a deletion that ends in ages", { ...deletion, expiresAt: 2 ** 50 }, /longer than a week/],
  [
    "an entry that would outlast the removal of its node",
    { kind: "node", subject: "b", body: encode(entry) },
    /removal count is higher/,
  ],
  [
    "a record of services that is made to be slow to read",
    { kind: "services", subject: "b", bound: true, body: encode({ addresses: [], services }) },
    /too many methods/,
  ],
];
for (const [what, draft, reason] of hostile) {
  scenario(`${what} is refused`, once, async (sim) => {
    const { table, now } = (await alone(sim)).value.get(spores);
    const { sign } = (await alone(sim, "b")).value.get(spores);
    const verdict = table.validate(sign("latent", draft), now);
    assert.match("check" in verdict ? verdict.reason : "admitted", reason);
  });
}
