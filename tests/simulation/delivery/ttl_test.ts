// Messages with a ttl on idle and stalled links, in the simulator.
import assert from "node:assert/strict";
import { simulate, simulatedNode, type Simulation } from "../../../simulation.ts";

/** Starts two linked nodes. "b" records the first byte of each message. */
async function pair(sim: Simulation, retries: number) {
  const plugins = { static: { seeds: ["a:7000"] }, delivery: { retries } };
  const { value: a } = await sim.node("a", simulatedNode({ plugins }));
  const { value: b } = await sim.node("b", simulatedNode({ plugins }));
  const handled: number[] = [];
  const repeats: number[] = [];
  b.handle("custom.note", (body, { redelivered }) => {
    handled.push(body[0]);
    if (redelivered) repeats.push(body[0]);
  });
  await sim.run(3000);
  return { a, b, handled, repeats };
}

for (const reliability of ["high", "guaranteed"] as const) {
  Deno.test(`a ${reliability} message with a ttl crosses an idle link without using up an attempt`, async () => {
    await simulate({ seed: 1, runs: 1 }, async (sim) => {
      const { a, handled, repeats } = await pair(sim, 0);
      for (let count = 0; count < 8; count++) {
        await sim.run(11_000 + 4000 * count);
        await a.send("b", "custom.note", Uint8Array.of(count), { reliability, ttl: "200ms" });
      }
      await sim.run(1000);
      assert.deepEqual(handled, [0, 1, 2, 3, 4, 5, 6, 7]);
      assert.deepEqual(repeats, []);
    });
  });

  Deno.test(`a ${reliability} message does not run after a stalled link has held it`, async () => {
    await simulate({ seed: 1, runs: 1 }, async (sim) => {
      const { a, handled } = await pair(sim, 3);
      const send = (value: number, ttl?: string) =>
        a.send("b", "custom.note", Uint8Array.of(value), { reliability, ttl }).catch(() => {});
      await send(1);
      sim.partition(["a"], ["b"]);
      const sends = [send(2, "1s"), send(3, "30s"), send(4, "2s"), send(5)];
      await sim.run(4000);
      sim.heal();
      await Promise.all(sends);
      await sim.until(() => handled.includes(5));
      assert.deepEqual(handled, [1, 3, 5]);
    });
  });
}

for (const reliability of ["best-effort", "high", "guaranteed"] as const) {
  for (const pauseMs of [3000, 40_000]) {
    Deno.test(`a ${reliability} message does not run after a pause of ${pauseMs} ms`, async () => {
      await simulate({ seed: 1, runs: 1 }, async (sim) => {
        const { a, handled } = await pair(sim, 3);
        const send = (value: number, ttl: string) =>
          a.send("b", "custom.note", Uint8Array.of(value), { reliability, ttl }).catch(() => {});
        await send(1, "1s");
        await sim.run(500);
        sim.pause("b", pauseMs);
        void send(2, "1s");
        await sim.run(pauseMs + 10_000);
        assert.deepEqual(handled, [1]);
      });
    });
  }
}

Deno.test("a stall drops only the best-effort messages that have expired", async () => {
  await simulate({ seed: 1, runs: 1 }, async (sim) => {
    const { a, handled } = await pair(sim, 3);
    const send = (value: number, ttl?: string) =>
      a.send("b", "custom.note", Uint8Array.of(value), { reliability: "best-effort", ttl });
    await sim.run(34_000);
    await send(1, "200ms");
    await sim.run(20_000);
    sim.pause("b", 2500);
    await send(2, "1s");
    await send(3, "30s");
    await sim.run(800);
    // The silence is longer than its ttl, but it is younger.
    await send(4, "2s");
    await send(5);
    await sim.run(5000);
    assert.deepEqual(handled, [1, 3, 4, 5]);
  });
});

Deno.test("a reader skips the messages that have expired in its buffer", async () => {
  await simulate({ seed: 1, runs: 1 }, async (sim) => {
    const { a, b } = await pair(sim, 3);
    const reader = b.messages("custom.read");
    for (const reliability of ["best-effort", "high", "guaranteed"] as const) {
      await a.send("b", "custom.read", Uint8Array.of(1), { reliability, ttl: "1s" });
    }
    await a.send("b", "custom.read", Uint8Array.of(2), { reliability: "best-effort", ttl: "1m" });
    await sim.run(2000);
    const { value } = await reader.next();
    assert.deepEqual([...value.bytes], [2]);
    await sim.until(() => a.metrics().communication.outbox_messages === 0);
  });
});
