// Guaranteed messages to and from workers whose ids do not return.
import assert from "node:assert/strict";
import type { Node, NodeOptions } from "../../../mod.ts";
import { simulatedNode, type Simulation } from "../../../simulation.ts";
import { scenario } from "../harness.ts";

const minute = 60_000;
const once = { seeds: 1, runs: 1, stopNodes: false, maxVirtualMs: 120 * minute } as const;
const guaranteed = { reliability: "guaranteed" } as const;
const seeds = { static: { seeds: ["a:7000"] } };
const gossip = { ...seeds, swim: { insecure: true } };

async function broadcast(node: Node): Promise<number> {
  return (await node.broadcast("custom.revoke", Uint8Array.of(1), guaranteed)).sent;
}

function assertWaitsForNothing(node: Node): void {
  assert.equal(node.metrics().communication.outbox_messages, 0);
  assert.deepEqual(node.health().reports.delivery, { status: "healthy" });
}

/** Starts the full node "a" and the ephemeral worker "pod". */
async function cluster(sim: Simulation, plugins: NodeOptions["plugins"]) {
  const a = await sim.node("a", simulatedNode({ plugins }));
  const start = simulatedNode({ plugins, node: { type: "rhizomorph", ephemeral: true } });
  const handled: string[] = [];
  const pod = await sim.node("pod", async (...args: Parameters<typeof start>) => {
    const node = await start(...args);
    node.handle("custom.revoke", () => void handled.push(node.id));
    return node;
  });
  await sim.run(10_000);
  return { a, pod, handled };
}

for (const [name, plugins] of Object.entries({ "with": gossip, "without": seeds })) {
  scenario(`${name} gossip, a broadcast stops waiting for a replaced worker`, once, async (sim) => {
    const { a } = await cluster(sim, plugins);
    await sim.node("kept", simulatedNode({ plugins, node: { type: "rhizomorph" } }));
    await sim.run(10_000);
    await sim.stop("pod");
    await sim.stop("kept");
    assert.equal(await broadcast(a.value), 2);
    await sim.run(9 * minute);
    assert.equal(a.value.metrics().communication.outbox_messages, 1);
    const dropped = sim.logs.filter(({ message }) => message.includes("ephemeral node"));
    assert.deepEqual(dropped.map(({ fields }) => fields?.messages), [1]);
    assert.equal(await broadcast(a.value), 1);
  });
}

scenario("an ephemeral worker that restarts or is cut off misses nothing", once, async (sim) => {
  const { a, pod, handled } = await cluster(sim, gossip);
  await sim.stop("pod");
  await sim.stop("a");
  await a.start();
  await broadcast(a.value);
  await sim.run(5.5 * minute);
  await pod.start();
  await sim.until(() => handled.length === 1);

  sim.partition(["a"], ["pod"]);
  await sim.run(minute);
  await broadcast(a.value);
  await sim.run(4 * minute);
  sim.heal();
  await sim.until(() => handled.length === 2);
});

scenario("an ephemeral worker that was given up gets broadcasts again", once, async (sim) => {
  const { a, pod, handled } = await cluster(sim, gossip);
  pod.crash();
  await sim.run(9 * minute);
  assert.equal(await broadcast(a.value), 0);
  await pod.start();
  await sim.run(10_000);
  await broadcast(a.value);
  await sim.until(() => handled.length === 1);
});

scenario("a restarted sender is not degraded by a replaced worker", once, async (sim) => {
  const { a } = await cluster(sim, gossip);
  await sim.stop("pod");
  await broadcast(a.value);
  await sim.stop("a");
  await sim.run(20 * minute);
  await a.start();
  await broadcast(a.value);
  assert.deepEqual(a.value.health().reports.delivery, { status: "healthy" });
  await sim.run(9 * minute);
  assert.equal(await broadcast(a.value), 0);
  assertWaitsForNothing(a.value);
});

scenario("a sender gives up a worker that it knows only from others", once, async (sim) => {
  const { a, pod } = await cluster(sim, gossip);
  a.value.handle("custom.revoke", () => {});
  pod.crash();
  const start = simulatedNode({ plugins: gossip, node: { type: "rhizomorph" } });
  const { value: sender } = await sim.node("sender", start);
  assert.equal(await broadcast(sender), 2);
  await sim.run(9 * minute);
  assert.equal(await broadcast(sender), 1);
  await sim.run(1000);
  assertWaitsForNothing(sender);
});

scenario("an ephemeral worker delivers its outbox before it stops", once, async (sim) => {
  const { a, pod } = await cluster(sim, seeds);
  let handled = 0;
  a.value.handle("custom.revoke", () => void handled++);
  sim.link("a", "pod", { delay: { kind: "constant", ms: 20 } });
  await broadcast(pod.value);
  await sim.stop("pod");
  await sim.run(1000);
  assert.equal(handled, 1);
});

const note = Uint8Array.of(1);

scenario("an ephemeral worker's send resolves only once it is handled", once, async (sim) => {
  const { a, pod } = await cluster(sim, seeds);
  const handling = Promise.withResolvers<void>();
  a.value.handle("custom.order", () => handling.promise);
  let isSent = false;
  const sending = pod.value.send("a", "custom.order", note, guaranteed).then(() => isSent = true);
  await sim.run(20_000);
  assert.equal(isSent, false);
  handling.resolve();
  await sending;
});

scenario("an ephemeral worker's send to an absent node rejects", once, async (sim) => {
  const { pod } = await cluster(sim, seeds);
  await sim.stop("a");
  const send = (signal?: AbortSignal) =>
    pod.value.send("a", "custom.order", note, { ...guaranteed, signal });
  await assert.rejects(send(), { code: "undelivered", mayHaveRun: true });
  const { failed } = await pod.value.broadcast("custom.order", note, guaranteed);
  assert.deepEqual(failed.map(({ node }) => node), ["a"]);

  const cancel = new AbortController();
  const aborted = assert.rejects(send(cancel.signal), { code: "aborted", mayHaveRun: true });
  const closed = assert.rejects(send(), { code: "closed", mayHaveRun: true });
  await sim.run(1000);
  cancel.abort();
  await aborted;
  await sim.stop("pod");
  await closed;
});

for (const reader of ["handler", "loop"]) {
  scenario(`an ephemeral worker's ${reader} can send to its own node`, once, async (sim) => {
    const { value: pod } = (await cluster(sim, seeds)).pod;
    const steps: number[] = [];
    const countDown = async ([step]: Uint8Array): Promise<void> => {
      if (step > 0) await pod.send("pod", "custom.step", Uint8Array.of(step - 1), guaranteed);
      steps.push(step);
    };
    const read = async (): Promise<void> => {
      for await (const it of pod.messages("custom.step")) {
        if (it.type === "message") await countDown(it.bytes);
      }
    };
    if (reader === "handler") pod.handle("custom.step", countDown);
    else void read();
    await pod.send("pod", "custom.step", Uint8Array.of(2), guaranteed);
    await sim.until(() => steps.length === 3, 1000);
    assert.deepEqual(steps, [2, 1, 0]);
  });
}
