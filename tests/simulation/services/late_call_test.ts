// Calls that a partition holds up in the network, and that arrive when it heals.
import assert from "node:assert/strict";
import { scenario, work, World } from "../harness.ts";

const network = { delay: { kind: "exponential", minMs: 1, meanMs: 5 } } as const;

scenario(
  "a call that failed inside a partition does not run when the partition heals",
  { seeds: 10, network },
  async (sim) => {
    const world = await World.start(sim, { servers: 1, callers: 1 });
    const client = world.callers[0].value.client(work);
    await client.once({ id: 1 });
    const partition = sim.partition(["s1"], ["c1"]);
    const late = client.once({ id: 2 }, { timeout: "3s" }).catch((error) => error);
    const cancel = new AbortController();
    const cancelled = client.once({ id: 4 }, { timeout: "20s", signal: cancel.signal }).catch(
      () => {},
    );
    const patient = client.once({ id: 3 }, { timeout: "20s" });
    assert.equal((await late).code, "deadline_exceeded");
    cancel.abort();
    await cancelled;
    await sim.run(3000);
    partition[Symbol.dispose]();
    await patient;
    await sim.run(2000);
    assert.deepEqual([...world.book.executions], [[1, 1], [3, 1]]);
  },
);

scenario(
  "a request that failed inside a partition does not run when the partition heals",
  { seeds: 5, network },
  async (sim) => {
    const world = await World.start(sim, { servers: 1, callers: 1 });
    const ran: number[] = [];
    world.servers[0].value.handle("custom.job", (bytes) => void ran.push(bytes[0]));
    const ask = (id: number, timeout: string, signal?: AbortSignal) =>
      world.callers[0].value.request("s1", "custom.job", Uint8Array.of(id), { timeout, signal });
    await ask(1, "5s");
    const partition = sim.partition(["s1"], ["c1"]);
    const late = ask(2, "3s").catch((error) => error);
    const cancel = new AbortController();
    const cancelled = ask(4, "20s", cancel.signal).catch(() => {});
    const patient = ask(3, "20s");
    assert.equal((await late).code, "deadline_exceeded");
    cancel.abort();
    await cancelled;
    await sim.run(3000);
    partition[Symbol.dispose]();
    await patient;
    await sim.run(2000);
    assert.deepEqual(ran, [1, 3]);
  },
);
