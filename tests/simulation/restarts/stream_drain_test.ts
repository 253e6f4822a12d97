/** Open streams when their server drains or stops. */
import assert from "node:assert/strict";
import { z } from "zod";
import { codeOf, defineService } from "../../../mod.ts";
import { simulate, simulatedNode } from "../../../simulation.ts";

const orders = defineService("orders", {
  version: 1,
  methods: {
    pages: { input: z.int(), stream: z.int() },
    follow: { input: z.int(), stream: z.int(), endless: true },
  },
});

interface Outcome {
  readonly items: number;
  readonly code: string | undefined;
  /** From the start of the drain to its end. */
  readonly drainMs: number;
}

/** Reads `count` items, one every 200 ms. After the first, the server drains or, without a timeout, stops. */
async function read(method: "pages" | "follow", count: number, timeout?: string): Promise<Outcome> {
  let outcome: Outcome | undefined;
  await simulate({ seed: 1 }, async (sim) => {
    const start = simulatedNode({ plugins: { static: { seeds: ["server:7000"] } } });
    const { value: server } = await sim.node("server", start);
    const { value: desk } = await sim.node("desk", start);
    async function* pages(total: number): AsyncGenerator<number> {
      for (let page = 0; page < total; page++) {
        await new Promise<void>((resolve) => sim.scheduler.after(200, () => resolve()));
        yield page;
      }
    }
    server.serve(orders, { pages, follow: pages });
    const drain = async (): Promise<number> => {
      const sinceMs = sim.scheduler.now;
      await (timeout === undefined ? server.stop() : server.drain({ timeout }));
      return sim.scheduler.now - sinceMs;
    };
    let items = 0;
    let code: string | undefined;
    let drained: Promise<number> | undefined;
    try {
      for await (const _ of desk.client(orders)[method](count)) {
        items++;
        drained ??= drain();
      }
    } catch (error) {
      code = codeOf(error);
    }
    outcome = { items, code, drainMs: await drained! };
  });
  return outcome!;
}

Deno.test("a stream with pauses finishes while its server stops", async () => {
  const { items, code, drainMs } = await read("pages", 10);
  assert.deepEqual([items, code], [10, undefined]);
  assert.ok(drainMs < 3000, `${drainMs}`);
});

Deno.test("a stream has the whole timeout of a drain", async () => {
  const { items, code } = await read("pages", 50, "60s");
  assert.deepEqual([items, code], [50, undefined]);
});

Deno.test("a stream that is open at the drain timeout ends with unavailable", async () => {
  const { code, drainMs } = await read("pages", 1000);
  assert.equal(code, "unavailable");
  assert.ok(drainMs >= 5000 && drainMs < 6000, `${drainMs}`);
});

Deno.test("an endless stream does not delay a drain", async () => {
  const { code, drainMs } = await read("follow", 1000, "60s");
  assert.equal(code, "unavailable");
  assert.ok(drainMs < 200, `${drainMs}`);
});
