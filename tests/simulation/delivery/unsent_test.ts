// Idempotency keys of handlers that fail because of work of their own.
import assert from "node:assert/strict";
import { z } from "zod";
import { defineService, MycnetError, type Node } from "../../../mod.ts";
import { simulatedNode, type Simulation } from "../../../simulation.ts";
import { scenario } from "../harness.ts";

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

scenario("a retry runs a handler again whose own work was never sent", once, async (sim) => {
  const expected = Object.fromEntries(Object.keys(unsent).map((name) => [name, 4]));
  assert.deepEqual(await countRuns(sim, unsent, true), expected);
});

scenario("a handler whose own request has arrived keeps its key", once, async (sim) => {
  assert.deepEqual(await countRuns(sim, { request: unsent.request }, false), { request: 2 });
});
