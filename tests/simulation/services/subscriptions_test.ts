// Subscriptions and calls between whole nodes, while servers come and go.
import assert from "node:assert/strict";
import { z } from "zod";
import { CallError, defineService } from "../../../mod.ts";
import { simulate, simulatedNode } from "../../../simulation.ts";

const news = defineService("news", {
  version: 1,
  methods: {
    follow: { input: z.number(), stream: z.number() },
    ask: { input: z.number(), output: z.number(), idempotent: true },
    change: { input: z.number(), output: z.number() },
  },
});

type Start = ReturnType<typeof simulatedNode>;
const start = simulatedNode({
  plugins: { static: { seeds: ["server:7000"] }, peers: { link: { maxStreams: 100 } } },
});

/** A server whose followers hear nothing before `told`. */
function serving(told: Promise<void>, followed: Set<number>): Start {
  return async (host, context) => {
    const node = await start(host, context);
    node.serve(news, {
      async *follow(which) {
        followed.add(which);
        await told;
        yield which;
      },
      ask: (it) => it,
      change: (it) => it,
    });
    return node;
  };
}

Deno.test("250 subscriptions of one client to one server all hear the news, a minute later", async () => {
  await simulate({ seed: 1 }, async (sim) => {
    const { promise: told, resolve: tell } = Promise.withResolvers<void>();
    const followed = new Set<number>();
    await sim.node("server", serving(told, followed));
    const { value: client } = await sim.node("client", start);
    const follow = async (which: number) => {
      for await (const item of client.client(news).follow(which)) return item;
    };
    const all = Array.from({ length: 250 }, (_, which) => which);
    const heard = Promise.all(all.map(follow));
    await sim.run(60_000);
    assert.equal(followed.size, 250);
    assert.equal(client.members().find(({ id }) => id === "server")!.links.length, 3);
    tell();
    assert.deepEqual(await heard, all);
  });
});

Deno.test("subscriptions beyond all that may be wait for one to end, and none fails that has begun", async () => {
  await simulate({ seed: 2 }, async (sim) => {
    const { promise: told, resolve: tell } = Promise.withResolvers<void>();
    const followed = new Set<number>();
    await sim.node("server", serving(told, followed));
    const { value: client } = await sim.node("client", start);
    const open = Array.from({ length: 401 }, (_, which) => client.client(news).follow(which));
    const first = open.map((items) => items.next().then(({ value }) => value, (it) => it));
    await sim.run(2000);
    assert.equal(followed.size, 400);
    const [waiting] = open.keys().filter((which) => !followed.has(which)).toArray();
    await open[waiting === 0 ? 1 : 0]!.return!();
    await sim.run(2000);
    assert.equal(followed.size, 401);
    tell();
    const answers = await Promise.all(first);
    assert.equal(answers.filter((it) => it instanceof CallError).length, 0);
  });
});

for (const seconds of [2, 5]) {
  Deno.test(`an only server may restart for ${seconds} s, and idempotent calls do not notice`, async () => {
    await simulate({ seed: seconds }, async (sim) => {
      const serve = serving(Promise.resolve(), new Set());
      const server = await sim.node("server", serve);
      const { value: client } = await sim.node("client", start);
      const { ask, change } = client.client(news, { timeout: "10s" });
      assert.equal(await ask(0), 0);
      const calls: Promise<number>[] = [];
      for (const how of ["crash", "stop"] as const) {
        for (let passed = 0; passed < 1500; passed += 50) {
          calls.push(ask(calls.length));
          await sim.run(50);
        }
        if (how === "crash") server.crash();
        else await server.stop();
        for (let passed = 0; passed < seconds * 1000; passed += 100) {
          await sim.run(100);
          // The loss of the link is known by now, so that no other call can have run either.
          calls.push(ask(calls.length), change(calls.length + 1));
        }
        await server.start();
      }
      assert.deepEqual(await Promise.all(calls), [...calls.keys()]);
    });
  });
}
