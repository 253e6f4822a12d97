// Idempotency keys hold beside release 10, and after a rollback to it.
import assert from "node:assert/strict";
import { z } from "zod";
import { CallError, defineService, defineSession, type Node } from "../../mod.ts";
import { services } from "../../plugin.ts";
import { simulate, simulatedNode } from "../../simulation.ts";
import { Runtime } from "./runtimes.ts";

const pay = { input: z.void(), output: z.int() };
const bank = defineService("bank", { version: 1, methods: { pay } });
const account = defineSession("account", {
  version: 1,
  shards: 1,
  state: z.int(),
  methods: { pay },
});
const plugins = { static: { seeds: ["a:7000"] }, file: {}, raft: true };
const keyed = { idempotencyKey: "order-1", timeout: "1m" };

Deno.test("a failed call's key and a session's key hold at nodes of release 10", async () => {
  await using release = await Runtime.of(10);
  const { simulatedNode: oldNode } = await import(`file://${release.path}simulation.ts`);
  await simulate({ seed: 1, runs: 1, maxVirtualMs: 3_600_000 }, async (sim) => {
    let runs = 0;
    const program = (node: Node): Node => {
      node.serve(bank, {
        pay() {
          runs++;
          throw new CallError("unavailable", "the mailer is down");
        },
      });
      return node;
    };
    let start = oldNode;
    const fullNode = await sim.node("a", async (host, context) => {
      const node = program(await start({ plugins })(host, context));
      node.host(account, { create: () => 0, pay: (_, context) => ++context.state });
      return node;
    });
    const restartWith = async (runtime: typeof simulatedNode): Promise<void> => {
      start = runtime;
      await fullNode.stop();
      await fullNode.start();
      await sim.run(5000);
    };
    const startWorker = simulatedNode({ node: { type: "rhizomorph" }, plugins });
    const workerNode = await sim.node("w", startWorker);
    const worker = program(workerNode.value);
    await sim.run(5000);
    const payAt = (node: string) => fullNode.value.client(bank).pay(undefined, { ...keyed, node });
    const credit = () => fullNode.value.session(account, "ada").pay(undefined, keyed);

    await assert.rejects(payAt("w"), { code: "unavailable" });
    await assert.rejects(payAt("a"), { code: "answer_gone" });
    const automatic = { ...keyed, key: "bob", isKeyAutomatic: true };
    assert.equal(await worker.get(services).call("account", "pay", undefined, automatic), 1);
    await workerNode.stop();

    await restartWith(simulatedNode);
    assert.equal(await credit(), 1);
    await restartWith(oldNode);
    sim.clock("a").step(23 * 3_600_000);
    await sim.run(12 * 60_000);
    assert.equal(await credit(), 1);
    await assert.rejects(payAt("a"), { code: "answer_gone" });
    assert.equal(runs, 1);

    sim.clock("a").step(3_600_000);
    await sim.run(12 * 60_000);
    assert.equal(await credit(), 2);
  });
});
