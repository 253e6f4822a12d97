// Acknowledged messages between this release and the previous one, in the simulator.
import assert from "node:assert/strict";
import { randomBytes } from "node:crypto";
import type { Node } from "../../mod.ts";
import { messenger } from "../../plugin.ts";
import { simulate, simulatedNode } from "../../simulation.ts";
import { previousRelease } from "./releases.ts";
import { Runtime } from "./runtimes.ts";

const options = { plugins: { static: { seeds: ["old:7000"] } } };
const large = randomBytes(250_000);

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
    const errors = new Map(
      [old, current].map((it) => [it, it.metrics().communication.connection_errors]),
    );

    for (const [sender, receiver] of [[current, old], [old, current]]) {
      // At 2 s a message, the acknowledgement is late, and the receiver answers probes.
      for (let round = 0; round < 2; round++) await sender.send(receiver.id, "custom.note", large);
      assert.equal(sender.metrics().communication.messages_retransmitted, 0);

      handled.length = 0;
      await receiver.get(messenger).pause();
      const sent = Promise.all(
        (["high", "guaranteed"] as const).map((reliability) =>
          sender.send(receiver.id, "custom.note", Uint8Array.of(1), { reliability })
        ),
      );
      await sim.run(100);
      receiver.get(messenger).resume();
      const resumedMs = sim.now;
      await sent;
      await sim.until(() => handled.length === 2);
      assert(sim.now - resumedMs < 30_000, "the resend follows a report, not a minute of silence");
      assert.deepEqual(handled.sort(), [`${receiver.id} guaranteed`, `${receiver.id} high`]);

      // After the first, the current release adds its clock to each ping.
      handled.length = 0;
      const expiring = { reliability: "best-effort", ttl: "1s" } as const;
      for (let round = 0; round < 2; round++) {
        await sender.send(receiver.id, "custom.note", Uint8Array.of(1), expiring);
        await sim.run(20_000);
      }
      assert.equal(handled.length, 2);
      assert.equal(receiver.metrics().communication.connection_errors, errors.get(receiver));
    }
  });
});
