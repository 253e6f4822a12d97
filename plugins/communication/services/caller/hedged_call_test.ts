import assert from "node:assert/strict";
import { cluster, server, work } from "../../../../tests/doubles/services.ts";

/** A caller that prefers the first of two servers, which take as long as `ms` says. */
function pair(ms: [number, number]) {
  const { network, nodes, caller } = cluster(2);
  const { clock } = network;
  const aborted: number[] = [];
  const ran = nodes.map((node, at) => {
    node.layer.use((call, next) => {
      call.signal!.addEventListener("abort", () => aborted.push(at));
      return next();
    });
    const answer = async () => {
      await clock.sleep(ms[at]);
      return `${at}`;
    };
    return server(node, answer).ran;
  });
  const first = { id: "first", select: () => 0 };
  const client = caller.layer.client(work, { balance: first });
  const finish = async <T>(promise: Promise<T>): Promise<T> => {
    let over = false;
    promise.then(() => over = true, () => over = true);
    await clock.until(() => over, 60_000, 1);
    return await promise;
  };
  const { metrics } = caller.layer;
  return {
    network,
    ran,
    aborted,
    ms,
    client,
    finish,
    hedged: () => metrics("failover").calls_hedged,
  };
}

Deno.test("an answer that takes long is asked for elsewhere, the first that comes counts, and the other server stops", async () => {
  const { network, client, finish, ran, aborted, hedged } = pair([1000, 10]);
  await using _ = network;
  await network.settle();
  const before = network.clock.now();
  assert.equal(await finish(client.safe("x", { hedge: "50ms" })), "1");
  const tookMs = network.clock.now() - before;
  assert.ok(tookMs >= 60 && tookMs < 90, `${tookMs} ms`);
  await network.settle();
  assert.deepEqual([ran, aborted, hedged()], [[["x"], ["x"]], [0], 1]);
});

Deno.test("what is long a client learns of the answers that it gets", async () => {
  const { network, client, finish, ran, ms } = pair([20, 20]);
  await using _ = network;
  await network.settle();
  for (let i = 0; i < 30; i++) assert.equal(await finish(client.safe("x", { hedge: true })), "0");
  assert.equal(ran[1].length, 0);
  ms[0] = 1000;
  assert.equal(await finish(client.safe("x", { hedge: true })), "1");
});

Deno.test("where everything takes long, one call in twenty is made twice at most", async () => {
  const { network, client, finish, hedged } = pair([100, 100]);
  await using _ = network;
  await network.settle();
  const calls = Array.from({ length: 400 }, () => client.safe("x", { hedge: 10 }));
  await finish(Promise.all(calls));
  assert.equal(hedged(), 10, "a burst");
  await finish(Promise.all(calls.map(() => client.safe("x", { hedge: 10 }))));
  assert.ok(hedged() <= 30, `${hedged()}`);
});

Deno.test("a call fails once both servers have failed, and one that may not run twice is not hedged", async () => {
  const { network, client, finish } = pair([100, 100]);
  await using _ = network;
  await network.settle();
  const late = finish(client.safe("x", { hedge: 10, timeout: 50 }));
  await assert.rejects(late, { code: "deadline_exceeded" });
  await assert.rejects(client.once("x", { hedge: true }), { code: "invalid_argument" });
});
