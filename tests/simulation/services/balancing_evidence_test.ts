// What counts against a server, and what does not.
import assert from "node:assert/strict";
import { z } from "zod";
import { type Client, defineService, type Node } from "../../../mod.ts";
import { services } from "../../../core/contracts/services.ts";
import { simulate, simulatedNode, type Simulation } from "../../../simulation.ts";

const shop = defineService("shop", {
  version: 1,
  methods: {
    price: { input: z.void(), output: z.string() },
    report: { input: z.void(), output: z.string(), timeout: "30s" },
    advice: { input: z.void(), output: z.string() },
    follow: { input: z.void(), stream: z.string(), endless: true },
  },
});

interface Shop {
  readonly sim: Simulation;
  readonly till: Node;
  readonly client: Client<typeof shop>;
  /** How long `price` takes on each server, in ms. */
  readonly priceMs: Record<string, number>;
  /** Calls `price` every 10 ms, and returns the share of the calls that server `a` got. */
  shareOfA(calls: number): Promise<number>;
  /** The server of each of 20 affinities. */
  places(): Promise<string[]>;
}

/** Runs a test with the servers `a` and `b` and one caller. */
function test(
  name: string,
  setup: { readonly services: Record<string, unknown>; readonly cpus?: readonly number[] },
  body: (it: Shop) => Promise<void>,
): void {
  Deno.test(name, async () => {
    await simulate({ seed: 1 }, async (sim) => {
      const plugins = { static: { seeds: ["till:7000"] }, services: setup.services };
      const { value: till } = await sim.node("till", simulatedNode({ plugins }));
      const after = (ms: number, id: string) =>
        new Promise<string>((resolve) => sim.scheduler.after(ms, () => resolve(id)));
      const priceMs: Record<string, number> = { a: 20, b: 20 };
      for (const [at, id] of ["a", "b"].entries()) {
        const node = setup.cpus === undefined ? {} : { capacity: { cpus: setup.cpus[at] } };
        (await sim.node(id, simulatedNode({ node, plugins }))).value.serve(shop, {
          price: () => after(priceMs[id], id),
          report: () => after(3000, id),
          advice: () => Promise.reject(new TypeError("bad data")),
          async *follow() {
            yield id;
            await new Promise(() => {});
          },
        });
      }
      await sim.run(2000);
      const client = till.client(shop);
      const shareOfA = async (calls: number): Promise<number> => {
        const answers: Promise<string>[] = [];
        for (let call = 0; call < calls; call++) {
          answers.push(client.price());
          await sim.run(10);
        }
        return (await Promise.all(answers)).filter((it) => it === "a").length / calls;
      };
      const places = async (): Promise<string[]> => {
        const found: string[] = [];
        for (let at = 0; at < 20; at++) {
          found.push(await client.price(undefined, { affinity: `cart ${at}` }));
        }
        return found;
      };
      await body({ sim, till, client, priceMs, shareOfA, places });
    });
  });
}

function assertNear(share: number, expected: number): void {
  assert.ok(Math.abs(share - expected) < 0.12, `${share} is not near ${expected}`);
}

const adaptive = { services: {} };
const hashed = { services: { balancer: "consistent_hash" } };

test("a slow method keeps no quick calls from its server", adaptive, async (it) => {
  await it.shareOfA(50);
  await it.client.report(undefined, { node: "a" });
  assertNear(await it.shareOfA(100), 0.5);
});

test("idle streams keep no calls from their server", adaptive, async (it) => {
  for (let at = 0; at < 10; at++) await it.client.follow(undefined, { node: "a" }).next();
  assertNear(await it.shareOfA(100), 0.5);
});

test("errors open the breaker of their method, and move no other", hashed, async (it) => {
  const before = await it.places();
  for (let at = 0; at < 5; at++) await assert.rejects(it.client.advice(undefined, { node: "a" }));
  assert.deepEqual(await it.places(), before);
  const ofA = (method?: string) => it.till.get(services).explain("shop", { method }).nodes[0];
  assert.equal(ofA("advice").standing, "failing");
  assert.equal(ofA().standing, "candidate");
  assert.equal(ofA().why, "its circuit breaker is open for advice");
});

test("a timeout that no server could meet moves no affinity", hashed, async (it) => {
  const before = await it.places();
  for (let at = 0; at < 6; at++) {
    await assert.rejects(it.client.price(undefined, { node: "a", timeout: 10 }));
  }
  assert.deepEqual(await it.places(), before);
});

test("a server that misses short timeouts which others meet is avoided", hashed, async (it) => {
  await it.places();
  it.priceMs.a = 60_000;
  for (let at = 0; at < 5; at++) {
    await assert.rejects(it.client.price(undefined, { node: "a", timeout: 300 }));
  }
  assert.deepEqual(new Set(await it.places()), new Set(["b"]));
});

for (
  const [balancer, share] of [["weighted", 0.8], ["adaptive", 0.8], ["round_robin", 0.5]] as const
) {
  const setup = { services: { balancer }, cpus: [8, 2] };
  test(`${balancer} gives ${share} of the calls to 8 of 10 CPUs`, setup, async (it) => {
    it.priceMs.a = it.priceMs.b = 1;
    assertNear(await it.shareOfA(200), share);
    it.till.get(services).setRoute("shop", { weights: { a: 1 } });
    assertNear(await it.shareOfA(200), 0.5);
  });
}

test("a hot spot is detected without affinities", {
  services: { balancer: "round_robin", hotSpotAbove: 2, weights: { b: 0 } },
}, async ({ sim, till, shareOfA }) => {
  const why = () => till.get(services).explain("shop").nodes[0].why;
  await shareOfA(100);
  assert.equal(why(), undefined);
  await shareOfA(40);
  assert.equal(why(), "it is a hot spot");
  await sim.run(61_000);
  assert.equal(why(), undefined);
});
