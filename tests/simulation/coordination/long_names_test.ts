// Locks with long names, whose fences need more than a frame's field for an affinity.
import assert from "node:assert/strict";
import { z } from "zod";
import { defineService } from "../../../mod.ts";
import { scenario } from "../harness.ts";
import { Cluster, once } from "../queues/fixture.ts";

const echo = defineService("echo", {
  version: 1,
  methods: { affinity: { input: z.void(), output: z.string() } },
});

for (const length of [73, 256]) {
  scenario(`a lock's name of ${length} characters fences calls and messages`, once, async (sim) => {
    const cluster = await Cluster.start(sim, "a", () => {});
    const { node } = cluster;
    const { value: other } = await cluster.add("u");
    const received: unknown[] = [];
    node.serve(echo, { affinity: (_, { affinity }) => affinity });
    node.handle("custom.note", (_, { affinity }) => void received.push(affinity));
    const name = "é".repeat(length - 1);
    const lock = await other.lock(`${name}a`);
    await using _similar = await other.lock(`${name}b`, { wait: 0 });
    const { fence } = lock;

    assert.equal(await other.client(echo).affinity(undefined, fence), fence.affinity);
    for (const options of [{}, { ttl: "5s" }, { reliability: "guaranteed" }]) {
      await other.send("a", "custom.note", new Uint8Array(), { ...fence, ...options });
    }
    await sim.run(1000);
    assert.deepEqual(received, Array(3).fill(fence.affinity));

    // The server has never seen this token, so it must find the lock by the affinity.
    await lock.release();
    const unseen = await other.lock(`${name}a`);
    await unseen.release();
    await assert.rejects(other.client(echo).affinity(undefined, unseen.fence), {
      code: "lease_lost",
    });
  });
}
