// Acknowledged messages between this release and the previous one, in the simulator.
import assert from "node:assert/strict";
import type { Node } from "../../mod.ts";
import { messenger } from "../../plugin.ts";
import { simulate, simulatedNode } from "../../simulation.ts";
import { previousRelease } from "./releases.ts";
import { Runtime } from "./runtimes.ts";

const options = { plugins: { static: { seeds: ["old:7000"] } } };

Deno.test("messages cross a slow link and outlast a busy receiver of either release", async () => {
  await using release = await Runtime.of(previousRelease);
  const previous = await import(`file://${release.path}simulation.ts`);
  await simulate({ seed: 1, runs: 1, stopNodes: false }, async (sim) => {
    const { value: old } = await sim.node<Node>("old", previous.simulatedNode(options));
    const { value: current } = await sim.node("current", simulatedNode(options));
    const handled: string[] = [];
    for (const node of [old, current]) {
      node.handle("custom.note", (_, { reliability }) => {
        handled.push(`${node.id} ${reliability}`);
      });
    }
    sim.link("old", "current", { bytesPerSecond: 125_000 });
    await sim.run(3000);

    for (let round = 0; round < 2; round++) {
      await current.send("old", "custom.note", crypto.getRandomValues(new Uint8Array(65_536)));
    }
    assert.equal(current.metrics().communication.messages_retransmitted, 0);

    for (const [sender, receiver] of [[current, old], [old, current]]) {
      handled.length = 0;
      await receiver.get(messenger).pause();
      const sent = Promise.all(
        (["high", "guaranteed"] as const).map((reliability) =>
          sender.send(receiver.id, "custom.note", Uint8Array.of(1), { reliability })
        ),
      );
      await sim.run(100);
      receiver.get(messenger).resume();
      await sent;
      await sim.until(() => handled.length === 2);
      assert.deepEqual(handled.sort(), [`${receiver.id} guaranteed`, `${receiver.id} high`]);
    }
  });
});
