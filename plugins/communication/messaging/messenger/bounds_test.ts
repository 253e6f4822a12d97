// The bounds of this room that no other test reaches on its way.
import assert from "node:assert/strict";
import { MycnetError } from "../../../../core/kernel/errors.ts";
import { bytes, text } from "../../../../tests/doubles/connections.ts";
import { Cluster } from "../../../../tests/doubles/messenger.ts";

Deno.test("more names than are remembered work all the same", async () => {
  await using cluster = new Cluster("a", "b");
  const names = Array.from({ length: 1100 }, (_, at) => `custom.name-${at}`);
  for (const name of names) cluster.of("b").handle(name, () => bytes(name));
  for (let round = 0; round < 2; round++) {
    const answers = await cluster.settled(
      Promise.all(names.map((it) => cluster.of("a").request("b", it, bytes("")))),
    );
    assert.deepEqual(answers.map(text), names);
  }
});

Deno.test("messages in their handlers are bounded by sender: more are dropped and counted, those of others are not", async () => {
  await using cluster = new Cluster("a", "b", "c");
  const gate = Promise.withResolvers<void>();
  let handled = 0;
  cluster.of("b").handle("custom.slow", () => {
    handled++;
    return gate.promise;
  });
  for (let sent = 0; sent < 10_020; sent++) {
    const options = { reliability: "best-effort" } as const;
    await cluster.settled(cluster.of("a").send("b", "custom.slow", bytes(""), options));
  }
  const dropped = () => cluster.of("b").metrics().messages_dropped;
  await cluster.host.until(() => handled + dropped() === 10_020);
  assert.equal(handled, 10_000);
  assert.equal(dropped(), 20);
  await cluster.settled(cluster.of("c").send("b", "custom.slow", bytes("")));
  await cluster.host.until(() => handled === 10_001);
  gate.resolve();
  await cluster.host.barrier();
  await cluster.settled(cluster.of("a").send("b", "custom.slow", bytes("")));
  await cluster.host.until(() => handled === 10_002);
});

Deno.test("a large message in its handler takes the place of several small ones", async () => {
  await using cluster = new Cluster("a", "b");
  const gate = Promise.withResolvers<void>();
  let handled = 0;
  cluster.of("b").handle("custom.slow", () => {
    handled++;
    return gate.promise;
  });
  const body = new Uint8Array(8 * 1024 * 1024);
  for (let sent = 0; sent < 45; sent++) {
    const options = { reliability: "best-effort" } as const;
    await cluster.settled(cluster.of("a").send("b", "custom.slow", body, options));
  }
  const dropped = () => cluster.of("b").metrics().messages_dropped;
  await cluster.host.until(() => handled + dropped() === 45);
  assert.equal(handled, 39, "10,000 places of 32 KiB");
  gate.resolve();
  await cluster.host.barrier();
  await cluster.settled(cluster.of("a").send("b", "custom.slow", body));
  await cluster.host.until(() => handled === 40);
});

Deno.test("a request that was given up keeps its places until its handler is done, over links as well", async () => {
  await using cluster = new Cluster("a", "b");
  const gate = Promise.withResolvers<void>();
  let handled = 0;
  cluster.of("b").handle("custom.slow", () => {
    handled++;
    return gate.promise;
  });
  const body = new Uint8Array(8 * 1024 * 1024);
  const ask = (signal?: AbortSignal) =>
    cluster.of("a").request("b", "custom.slow", body, { signal });
  for (let asked = 0; asked < 45; asked++) {
    const giving = new AbortController();
    const answer = ask(giving.signal);
    answer.catch(() => {});
    const before = handled;
    await cluster.host.until(() => handled > before || asked >= 39);
    giving.abort();
    await cluster.fails(answer);
    if (asked === 20) await cluster.settled(cluster.nodes.get("a")!.peers.disconnect("b", "again"));
  }
  assert.equal(handled, 39, "10,000 places of 32 KiB");
  assert.equal((await cluster.fails(ask())).code, "overloaded");
  gate.resolve();
  await cluster.host.barrier();
  await cluster.settled(ask());
  assert.equal(handled, 40);
});

Deno.test("what a handler fails with is passed on up to 4,096 characters", async () => {
  await using cluster = new Cluster("a", "b");
  cluster.of("b").handle("custom.talk", () => {
    throw new MycnetError("not_found", "x".repeat(5000));
  });
  const error = await cluster.fails(cluster.of("a").request("b", "custom.talk", bytes("")));
  assert.equal(error.code, "not_found");
  assert.equal(error.message.match(/x{100,}…/)?.[0].length, 4096);
});

Deno.test("stuck handlers leave room for other names and for the runtime", async () => {
  await using cluster = new Cluster("a", "b");
  const [a, b] = [cluster.of("a"), cluster.of("b")];
  const gate = Promise.withResolvers<void>();
  const fill = async (name: string): Promise<void> => {
    b.handle(name, () => gate.promise);
    const body = new Uint8Array(8 * 1024 * 1024);
    const { messages_dropped: before } = b.metrics();
    while (b.metrics().messages_dropped === before) {
      await cluster.settled(a.send("b", name, body, { reliability: "best-effort" }));
    }
    for (let n = 0; n < 300; n++) {
      await cluster.settled(a.send("b", name, bytes(""), { reliability: "best-effort" }));
    }
  };
  const vote = "consensus.message/coordination";
  for (const name of ["custom.ping", vote]) b.handle(name, () => bytes("here"));
  await fill("custom.stuck");
  assert.equal((await cluster.fails(a.request("b", "custom.stuck", bytes("")))).code, "overloaded");
  for (const name of ["custom.ping", vote]) {
    assert.equal(text(await cluster.settled(a.request("b", name, bytes("")))), "here");
  }
  gate.resolve();
});
