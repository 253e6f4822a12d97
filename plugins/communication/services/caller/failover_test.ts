import assert from "node:assert/strict";
import type { ClientOptions } from "../../../../core/contracts/services.ts";
import { cluster, failureOf, server, work } from "../../../../tests/doubles/services.ts";
import { CallError } from "../../../../service.ts";

const first = { id: "first", select: () => 0 };
const affinity = "cart 7";

/** A caller that prefers the first of two servers; a call whose input is in `held` lasts until that resolves. */
function pair(failover: ClientOptions["failover"]) {
  const { network, nodes, caller } = cluster(2);
  const held: Record<string, PromiseWithResolvers<void>> = {};
  const [one, two] = nodes.map((node, at) =>
    server(node, async (input) => {
      await held[input]?.promise;
      return `${input} on ${at + 1}`;
    })
  );
  const client = caller.layer.client(work, { balance: first, failover });
  return { network, held, one, two, client };
}

Deno.test("gracefully, related calls go to the next node once nothing of them is under way on the last", async () => {
  const { network, held, one, two, client } = pair("graceful");
  await using _ = network;
  await network.settle();
  held.long = Promise.withResolvers();
  const long = client.safe("long", { affinity });
  await network.settle();
  void one.serving[Symbol.asyncDispose](); // It takes nothing new, and finishes what it has.
  await network.settle();
  const next = [client.safe("a", { affinity }), client.safe("b", { affinity })];
  assert.equal(await client.safe("other", { affinity: "cart 8" }), "other on 2");
  await network.settle();
  assert.deepEqual(two.ran, ["other"]);
  held.long.resolve();
  assert.deepEqual(await Promise.all([long, ...next]), ["long on 1", "a on 2", "b on 2"]);
});

Deno.test("related calls follow each other to the next node when the last is lost", async () => {
  const { network, held, two, client } = pair("graceful");
  await using _ = network;
  await network.settle();
  held.long = Promise.withResolvers();
  const calls = [client.safe("long", { affinity }), client.safe("long", { affinity })];
  await network.settle();
  held.long.resolve();
  await network.crash("s1");
  assert.deepEqual(await Promise.all(calls), ["long on 2", "long on 2"]);
  assert.equal(two.ran.length, 2);
});

Deno.test("a call that waits for related ones ends with its time", async () => {
  const { network, held, one, client } = pair("graceful");
  await using _ = network;
  await network.settle();
  held.long = Promise.withResolvers();
  const long = client.safe("long", { affinity });
  await network.settle();
  void one.serving[Symbol.asyncDispose]();
  await network.settle();
  const late = failureOf(client.safe("a", { affinity, timeout: 100 }));
  await network.clock.advance(150);
  assert.equal((await late).mayHaveRun, false);
  held.long.resolve();
  assert.equal(await long, "long on 1");
});

Deno.test("a node that is soon back gets the call again, and nobody else", async () => {
  const { network, held, two, client } = pair({ wait: "2s" });
  await using _ = network;
  await network.settle();
  held.x = Promise.withResolvers();
  const call = client.safe("x");
  await network.settle();
  held.x.resolve();
  await network.crash("s1");
  await network.clock.advance(500);
  const again = network.add("s1");
  server(again, () => "back");
  network.link("c", "s1");
  await network.clock.advance(1400);
  assert.equal(await call, "back");
  assert.deepEqual(two.ran, []);
});

Deno.test("a node that does not come back is waited for no longer than was said, and one that fails not at all", async () => {
  const { network, held, one, two, client } = pair({ wait: "2s" });
  await using _ = network;
  await network.settle();
  const before = network.clock.now();
  held.x = Promise.withResolvers();
  held.x.promise.catch(() => {});
  held.x.reject(new CallError("unavailable", "its database is away"));
  await failureOf(client.safe("x", { timeout: 1000, attempts: 2 }));
  assert.deepEqual([one.ran, two.ran, network.clock.now() - before], [["x"], ["x"], 0]);

  held.y = Promise.withResolvers();
  const call = client.safe("y");
  await network.settle();
  held.y.resolve();
  await network.crash("s1");
  let over = false;
  call.finally(() => over = true);
  await network.clock.until(() => over);
  assert.equal(await call, "y on 2");
  const tookMs = network.clock.now() - before;
  assert.ok(tookMs >= 2000 && tookMs < 2200, `${tookMs} ms`);
});
