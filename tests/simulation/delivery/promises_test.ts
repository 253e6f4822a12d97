// What a sender can rely on, between whole nodes.
import assert from "node:assert/strict";
import type { Lock, Node, SendOptions } from "../../../mod.ts";
import { simulatedNode, type Simulation } from "../../../simulation.ts";
import { scenario } from "../harness.ts";

const once = { seeds: 1, runs: 1, stopNodes: false } as const;
const guaranteed = { reliability: "guaranteed" } as const;
const empty = new Uint8Array(0);

async function pair(sim: Simulation, delivery = {}): Promise<[Node, Node]> {
  const start = simulatedNode({ plugins: { static: { seeds: ["a:7000"] }, delivery } });
  const { value: a } = await sim.node("a", start);
  const { value: b } = await sim.node("b", start);
  await sim.run(3000);
  return [a, b];
}

scenario("default messages keep their order while the link is replaced", once, async (sim) => {
  const [a, b] = await pair(sim);
  const handled: number[] = [];
  b.handle("custom.step", ([step]) => void handled.push(step));
  const steps = Array.from({ length: 200 }, (_, at) => at);
  const sends: Promise<void>[] = [];
  for (const step of steps) {
    const signal = step % 3 === 0 ? new AbortController().signal : undefined;
    const reliability = step % 5 === 0 ? "high" : undefined;
    sends.push(a.send("b", "custom.step", Uint8Array.of(step), { signal, reliability }));
    if (step % 100 === 20) sim.reset("a", "b");
    await sim.run(0.2);
  }
  await Promise.all(sends);
  assert.deepEqual(handled, steps);
});

scenario("the value that a one-way handler returns is ignored", once, async (sim) => {
  const [a, b] = await pair(sim);
  let runs = 0;
  b.handle("custom.order", () => Promise.resolve({ rowCount: ++runs }) as never);
  await a.send("b", "custom.order", empty, guaranteed);
  await sim.run(2000);
  assert.equal(runs, 1);
});

scenario("a high send with a stale fencing token rejects", once, async (sim) => {
  const [a, b] = await pair(sim);
  let runs = 0;
  b.handle("custom.write", () => void runs++);
  const send = (fencingEpoch: number) =>
    a.send("b", "custom.write", empty, { affinity: "report", fencingEpoch });
  await send(5);
  await assert.rejects(send(4), { code: "lease_lost" });
  assert.equal(runs, 1);
});

scenario("a message on which a reader's loop keeps failing is set aside", once, async (sim) => {
  const [a, b] = await pair(sim, { attempts: 3 });
  for (const it of [1, 2]) await a.send("b", "custom.order", Uint8Array.of(it), guaranteed);
  const read: number[] = [];
  while (read.length < 4) {
    for await (const message of b.messages("custom.order")) {
      if (message.type === "message") read.push(message.bytes[0]);
      break;
    }
  }
  assert.deepEqual(read, [1, 1, 1, 2]);
});

scenario("a broadcast lists a receiver whose share of the outbox is full", once, async (sim) => {
  const [a, b] = await pair(sim, { outbox: { rows: 4 } });
  b.handle("custom.update", () => new Promise(() => {}));
  const failed: string[] = [];
  for (let round = 0; round < 3; round++) {
    const result = await a.broadcast("custom.update", empty, guaranteed);
    failed.push(...result.failed.map(({ node }) => node));
  }
  assert.deepEqual(failed, ["b"]);
});

scenario("a released lock's token is good for messages until a later holder", once, async (sim) => {
  const start = simulatedNode({ plugins: { file: {}, raft: { bootstrap: true } } });
  const machine = await sim.node("a", start);
  const written: number[] = [];
  const listen = () => machine.value.handle("custom.write", ([it]) => void written.push(it));
  const write = (value: number, options: SendOptions) =>
    machine.value.send("a", "custom.write", Uint8Array.of(value), options);
  const released = async () => {
    await using lock = await machine.value.lock("report");
    return lock.fence;
  };
  listen();
  const first = await released();
  await assert.rejects(machine.value.request("a", "custom.write", empty, first), {
    code: "lease_lost",
  });
  await write(1, first);
  const second = await released();
  await write(2, { ...second, ...guaranteed });
  await sim.until(() => written.length === 2);

  await machine.stop();
  await machine.start();
  listen();
  await assert.rejects(write(3, first), { code: "lease_lost" });
  await assert.rejects(write(4, { ...second, fencingEpoch: 2 ** 50 }), { code: "lease_lost" });
  await using _later = await machine.value.lock("report");
  await assert.rejects(write(5, second), { code: "lease_lost" });
  assert.deepEqual(written, [1, 2]);
});

scenario("a token is stale after a later holder that no receiver has seen", once, async (sim) => {
  const start = simulatedNode({ plugins: { file: {}, raft: { bootstrap: true } } });
  const { value: node } = await sim.node("a", start);
  node.handle("custom.write", () => {});
  const write = (lock: Lock) => node.send("a", "custom.write", empty, lock.fence);
  const stale = { code: "lease_lost" };

  const first = await node.lock("report");
  await first.release();
  await (await node.lock("report")).release();
  await assert.rejects(write(first), stale);

  const followed = await node.lock("report");
  const waiting = node.lock("report");
  await sim.run(1000);
  await followed.release();
  await (await waiting).release();
  await assert.rejects(write(followed), stale);

  // A waiter that gives up has never held the lock.
  const last = await node.lock("report");
  await assert.rejects(node.lock("report", { wait: "1s" }), { code: "lock_held" });
  await sim.run(1000);
  await last.release();
  await write(last);
});

scenario("a ttl of 0 is refused", once, async (sim) => {
  const [a] = await pair(sim);
  for (const ttl of [0, "0s"]) {
    const refusal = { code: "invalid_argument", message: /ttl.*above 0/ };
    await assert.rejects(async () => await a.send("b", "custom.open", empty, { ttl }), refusal);
    await assert.rejects(async () => await a.broadcast("custom.open", empty, { ttl }), refusal);
  }
});

scenario("a message that a stalled link holds beyond its ttl is not handled", once, async (sim) => {
  const [a, b] = await pair(sim);
  const handled: number[] = [];
  b.handle("custom.open", ([door]) => void handled.push(door));
  await a.send("b", "custom.open", Uint8Array.of(0));
  sim.partition(["a"], ["b"]);
  const late = a.send("b", "custom.open", Uint8Array.of(1), { ttl: "2s" }).catch((it) => it);
  await a.send("b", "custom.open", Uint8Array.of(2), { ...guaranteed, ttl: "2s" });
  await a.send("b", "custom.open", Uint8Array.of(3), { ...guaranteed, ttl: "1m" });
  await sim.run(4000);
  sim.heal();
  await sim.until(() => handled.includes(3));
  assert.equal((await late)?.code, "deadline_exceeded");
  assert.deepEqual(handled, [0, 3]);
});

scenario("a late handler that is slower than its sender refuses no send", once, async (sim) => {
  const [a, b] = await pair(sim, { deadLetterBytes: 100_000 });
  const handled: number[] = [];
  const steps = Array.from({ length: 60 }, (_, at) => at);
  const options = { ...guaranteed, wait: false };
  for (const step of steps) {
    if (step === 8) {
      b.handle("custom.step", async ([it]) => {
        await new Promise((resolve) => setTimeout(resolve, 3000));
        handled.push(it);
      });
    }
    await a.send("b", "custom.step", Uint8Array.of(step), options);
    await sim.run(1000);
  }
  assert.equal(b.metrics().communication.dead_letters, 0);
  await sim.run(180_000);
  assert.deepEqual(handled, steps);
});

scenario("a name whose quota is full holds up another for 5 s", once, async (sim) => {
  const [a, b] = await pair(sim);
  const stuck = Promise.withResolvers<void>();
  const handled: (number | string)[] = [];
  b.handle("custom.stuck", ([step], { reliability }) => {
    if (reliability !== "guaranteed") return stuck.promise;
    handled.push(step);
  });
  b.handle("custom.order", () => void handled.push("order"));
  await Promise.all(Array.from({ length: 10_000 }, () => a.send("b", "custom.stuck", empty)));
  for (const step of [1, 2]) await a.send("b", "custom.stuck", Uint8Array.of(step), guaranteed);
  await a.send("b", "custom.order", empty, guaranteed);
  await sim.run(5100);
  assert.deepEqual(handled, ["order"]);

  await a.send("b", "custom.stuck", Uint8Array.of(3), guaranteed);
  await a.send("b", "custom.order", empty, guaranteed);
  await sim.run(100);
  assert.deepEqual(handled, ["order", "order"]);
  stuck.resolve();
  await sim.run(2000);
  assert.deepEqual(handled, ["order", "order", 1, 2, 3]);
  assert.equal(b.metrics().communication.dead_letters, 0);
});
