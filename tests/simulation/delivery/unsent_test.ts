// Idempotency keys of handlers that fail because of work of their own.
import assert from "node:assert/strict";
import { z } from "zod";
import { CallError, defineService, MycnetError, type Node } from "../../../mod.ts";
import { simulatedNode, type Simulation } from "../../../simulation.ts";
import { scenario } from "../harness.ts";
import { sleep } from "../queues/fixture.ts";

const once = { seeds: 1, runs: 1, stopNodes: false } as const;
const empty = new Uint8Array();
const methods = { run: { input: z.string(), output: z.void() } };
const shop = defineService("shop", { version: 1, methods });
const prices = defineService("prices", { version: 1, methods });

const unsent: Record<string, (node: Node) => Promise<unknown>> = {
  "request": (node) => node.request("c", "custom.price", empty),
  "default message": (node) => node.send("c", "custom.price", empty),
  "high message": (node) => node.send("c", "custom.price", empty, { reliability: "high" }),
  "transfer": (node) => node.bulk.send("c", "price", () => ReadableStream.from([empty])),
  "call": (node) => node.client(prices).run(""),
  "wrapped error": (node) =>
    node.request("c", "custom.price", empty).catch((cause) => {
      throw new Error("no price", { cause });
    }),
};

/** Repeats a request and a call whose handlers do each of `work`. Returns how often each has run. */
async function countRuns(sim: Simulation, work: typeof unsent, isStopped: boolean) {
  const start = simulatedNode({ plugins: { static: { seeds: ["a:7000"] } } });
  const { value: a } = await sim.node("a", start);
  const { value: till } = await sim.node("till", start);
  const { value: c } = await sim.node("c", start);
  c.handle("custom.price", () => Promise.reject(new MycnetError("unreachable", "no bank")));
  const runs: Record<string, number> = {};
  const run = async (name: string): Promise<void> => {
    runs[name] = (runs[name] ?? 0) + 1;
    await work[name](a);
  };
  a.handle("custom.buy", (body) => run(new TextDecoder().decode(body)));
  a.serve(shop, { run });
  await sim.run(3000);
  if (isStopped) await sim.stop("c");
  for (let attempt = 0; attempt < 2; attempt++) {
    await Promise.all(
      Object.keys(work).flatMap((name) => {
        const options = { idempotencyKey: name, timeout: "1m" };
        const body = new TextEncoder().encode(name);
        const tries = [
          till.request("a", "custom.buy", body, options),
          till.client(shop).run(name, { ...options, node: "a" }),
        ];
        return tries.map((it) => assert.rejects(it));
      }),
    );
  }
  return runs;
}

scenario("a handler whose own work was never sent keeps its key", once, async (sim) => {
  const expected = Object.fromEntries(Object.keys(unsent).map((name) => [name, 2]));
  assert.deepEqual(await countRuns(sim, unsent, true), expected);
});

scenario("a handler that says that it has done nothing runs again", once, async (sim) => {
  const request = (node: Node) =>
    unsent.request(node).catch(({ mayHaveRun }) => {
      throw new CallError("unreachable", "no price", { mayHaveRun });
    });
  assert.deepEqual(await countRuns(sim, { request }, true), { request: 4 });
});

scenario("the handler of a keyed request outlasts its caller's timeout", once, async (sim) => {
  const start = simulatedNode({ plugins: { static: { seeds: ["a:7000"] } } });
  const { value: a } = await sim.node("a", start);
  const { value: till } = await sim.node("till", start);
  let runs = 0;
  a.handle("custom.buy", async ([seconds], { signal }) => {
    runs++;
    await sleep(seconds * 1000, signal);
    return Uint8Array.of(seconds);
  });
  await sim.run(3000);
  const buy = (seconds: number) =>
    till.request("a", "custom.buy", Uint8Array.of(seconds), { idempotencyKey: `${seconds}` });
  for (const seconds of [50, 70]) await assert.rejects(buy(seconds), { code: "deadline_exceeded" });
  await sim.run(70_000);
  assert.deepEqual(await buy(50), Uint8Array.of(50));
  await assert.rejects(buy(70), { code: "answer_gone", message: /failed with deadline_exceeded/ });
  assert.equal(runs, 2);
});

scenario("a handler whose own request has arrived keeps its key", once, async (sim) => {
  assert.deepEqual(await countRuns(sim, { request: unsent.request }, false), { request: 2 });
});
