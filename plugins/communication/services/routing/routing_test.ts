import assert from "node:assert/strict";
import type { Balancer, Selection } from "../../../../core/contracts/services.ts";
import { messageTypes } from "@mycnet/protocols/frame";
import type { IncomingExchange, MessageHandler } from "../../../../core/contracts/peers.ts";
import { encodeFailure } from "../../../../core/kit/failure.ts";
import {
  cluster,
  failureOf,
  FakeNetwork,
  server,
  work,
} from "../../../../tests/doubles/services.ts";
import { defineService } from "../../../../service.ts";

Deno.test("calls go round all servers, this node among them", async () => {
  const { network, caller, nodes, client } = cluster(2);
  await using _ = network;
  const all = [caller, ...nodes].map((node) => server(node));
  await network.settle();
  for (let i = 0; i < 30; i++) await client.safe("x");
  assert.deepEqual(all.map((it) => it.ran.length), [10, 10, 10]);
});

Deno.test("a balancer of one's own chooses among the candidates, ordered by id", async () => {
  const { network, caller, nodes } = cluster(3);
  await using _ = network;
  const all = nodes.map((node) => server(node));
  await network.settle();
  const seen: string[][] = [];
  const balance = {
    id: "mine",
    select: (candidates: readonly { id: string }[], { subject }: { subject: string }) => {
      assert.equal(subject, "work");
      seen.push(candidates.map((it) => it.id));
      return 2;
    },
  };
  const client = caller.layer.client(work, { balance, failover: "immediate" });
  await client.safe("x");
  await client.safe("x");
  assert.deepEqual(seen, [["s1", "s2", "s3"], ["s1", "s2", "s3"]]);
  assert.deepEqual(all.map((it) => it.ran.length), [0, 0, 2]);
});

Deno.test("where a balancer throws or chooses nobody, calls are shared out all the same", async () => {
  const fails = (): never => {
    throw new Error("out of order");
  };
  const chooses = (index: unknown): Balancer => ({ id: "mine", select: () => index as number });
  const broken: readonly Balancer[] = [
    ...[-1, 9, 0.5, NaN, undefined, Promise.resolve(0)].map(chooses),
    { id: "mine", select: fails },
    { id: "mine", select: (() => Promise.reject(new Error("out of order"))) as never },
    { id: "mine", select: fails, among: fails },
  ];
  const { network, caller, nodes } = cluster(3);
  await using _ = network;
  const all = nodes.map((node) => server(node));
  await network.settle();
  for (const balance of broken) {
    for (const { ran } of all) ran.length = 0;
    const client = caller.layer.client(work, { balance });
    for (let i = 0; i < 30; i++) await client.safe("x");
    assert.ok(all.every(({ ran }) => ran.length > 0), `${all.map(({ ran }) => ran.length)}`);
  }
  const lines = network.clock.lines.filter(({ message }) => message.startsWith("Balancer failed"));
  assert.equal(lines.length, 1);
  const balance: Balancer = { id: "mine", select: () => 0, cost: fails };
  assert.equal(caller.layer.explain("work", { balance }).nodes.length, 3);
  assert.match(caller.layer.health().reason!, /the balancer "mine" has failed.*out of order/);
  await network.clock.advance(60_000);
  assert.equal(caller.layer.health().status, "healthy");
});

Deno.test("an unknown balancer is an error that names those there are", async () => {
  const { network, caller, nodes } = cluster(1);
  await using _ = network;
  server(nodes[0]);
  const client = caller.layer.client(work, { balance: "best" });
  const error = await failureOf(client.safe("x"));
  assert.equal(error.code, "not_found");
  assert.match(error.message, /"best".*available: round_robin$/);
  caller.balancers.set({ plugin: "best", value: { id: "best", select: () => 0 } });
  assert.equal(await client.safe("x"), "x");
});

Deno.test("what a call says of itself reaches its balancer, middleware and handler", async () => {
  const { network, caller, nodes } = cluster(2);
  await using _ = network;
  const told: Selection[] = [];
  const balance: Balancer = { id: "mine", select: (_, it) => (told.push(it), 0) };
  const seen: unknown[] = [];
  for (const { layer } of nodes) {
    layer.use(({ affinity, fencingEpoch }, next) => {
      seen.push(affinity, fencingEpoch);
      return next();
    });
    layer.serve(defineService("fenced", { version: 1, methods: { go: work.methods.once } }), {
      go: (_, { affinity, fencingEpoch, priority }) => `${affinity} ${fencingEpoch} ${priority}`,
    });
  }
  await network.settle();
  const fenced = defineService("fenced", { version: 1, methods: { go: work.methods.once } });
  const { go } = caller.layer.client(fenced, { balance });
  const said = { affinity: "user 7", fencingEpoch: 3, priority: "high" } as const;
  assert.equal(await go("", said), "user 7 3 high");
  assert.equal(await go(""), "undefined undefined normal");
  const about: Selection = { subject: "fenced", method: "go" };
  assert.deepEqual(told, [{ ...about, ...said }, about]);
  assert.deepEqual(seen, ["user 7", 3, undefined, undefined]);
  caller.layer.route("fenced", { balance, affinity: "user 8" });
  assert.equal(told[2].affinity, "user 8");
  for (const wrong of [{ affinity: "" }, { affinity: "x".repeat(257) }, { fencingEpoch: 0.5 }]) {
    assert.equal((await failureOf(go("", wrong))).code, "invalid_argument");
  }
});

Deno.test("the configuration names the balancer of clients that name none", async () => {
  const network = new FakeNetwork();
  await using _ = network;
  const caller = network.add("c", { settings: { balancer: "last" } });
  const all = ["s1", "s2"].map((id) => server(network.add(id)));
  for (const id of ["s1", "s2"]) network.link("c", id);
  await network.settle();
  const { safe } = caller.layer.client(work);
  for (let i = 0; i < 4; i++) await safe("x");
  const before = all.map(({ ran }) => ran.length);
  assert.equal(before[0] + before[1], 4, "it does not run, and calls go on");
  assert.match(
    caller.layer.health().reason!,
    /^plugins\.services\.balancer is "last", but no such/,
  );
  const value = { id: "last", select: (it: readonly unknown[]) => it.length - 1 };
  caller.balancers.set({ plugin: "last", value });
  for (let i = 0; i < 4; i++) await safe("x");
  assert.deepEqual(all.map(({ ran }) => ran.length), [before[0], before[1] + 4]);
  assert.equal(caller.layer.health().status, "healthy");
});

Deno.test("a method that only some servers have yet is called on those", async () => {
  const { network, caller, nodes } = cluster(3);
  await using _ = network;
  const { safe, ...rest } = work.methods;
  const older = defineService("work", { version: 1, methods: rest });
  const others = { once: (it: string) => it, items: () => [], load: () => 0 };
  for (const node of nodes.slice(0, 2)) node.layer.serve(older, others);
  await network.settle();
  const client = caller.layer.client(defineService("work", { version: 1, methods: { safe } }));
  await assert.rejects(client.safe("x"), {
    code: "not_found",
    message: /it has once, items, load/,
  });
  const { ran } = server(nodes[2]);
  await network.settle();
  for (let at = 0; at < 6; at++) await client.safe("x");
  assert.equal(ran.length, 6);
  await assert.rejects(client.safe("x", { node: "s2" }), { code: "not_found" });
});

Deno.test("a call goes on from a node that has gone back to a version without the method", async () => {
  const { network, nodes, client } = cluster(2);
  await using _ = network;
  for (const node of nodes) server(node);
  await network.settle();
  const message = "work (version 1) has no method once";
  const details = { reason: "unknown_method" };
  const refusal = encodeFailure({ code: "not_found", message, mayHaveRun: false, details });
  const lacking = { request: (exchange: IncomingExchange) => void exchange.fail(refusal) };
  const type = messageTypes["service.call"];
  nodes[0].peers.handlers.set(type, lacking as unknown as MessageHandler);
  assert.deepEqual([await client.once("x"), await client.once("y")], ["x", "y"]);
  nodes[1].peers.handlers.set(type, lacking as unknown as MessageHandler);
  await assert.rejects(client.once("z"), { code: "not_found", attempts: 2 });
});

Deno.test("a server takes calls of clients of lower versions", async () => {
  const { network, client, nodes } = cluster(1);
  await using _ = network;
  const later = defineService("work", { ...work, version: 3 });
  nodes[0].layer.serve(later, {
    safe: (it) => it,
    once: (it) => it,
    items: () => [],
    load: () => 0,
  });
  assert.equal(await client.safe("old"), "old");
});

Deno.test("a node without a link is dialled, and one that does not answer is passed over", async () => {
  const network = new FakeNetwork();
  await using _ = network;
  const caller = network.add("c");
  const hub = network.add("hub");
  network.add("s1");
  network.add("s2");
  for (const id of ["c", "s1", "s2"]) network.link("hub", id);
  const first = server(network.nodes.get("s1")!);
  const second = server(network.nodes.get("s2")!);
  await network.settle();
  caller.peers.unreachable.add("s1");
  const client = caller.layer.client(work);
  for (let i = 0; i < 10; i++) assert.equal(await client.once("x"), "x");
  assert.deepEqual([first.ran.length, second.ran.length], [0, 10]);
  assert.ok(caller.peers.dials <= 4, `${caller.peers.dials} dials`);
  assert.equal(hub.layer.records().length, 4);
});

Deno.test("linked servers do the work while the others are dialled in the background, then all share it", async () => {
  const network = new FakeNetwork();
  await using _ = network;
  const caller = network.add("c");
  const nodes = ["s1", "s2", "s3"].map((id) => network.add(id));
  network.link("c", "s1");
  network.link("s1", "s2");
  network.link("s1", "s3");
  const all = nodes.map((node) => server(node));
  await network.settle();
  const client = caller.layer.client(work);
  await client.safe("x");
  await network.settle();
  for (let i = 0; i < 30; i++) await client.safe("x");
  assert.deepEqual(all.map((it) => it.ran.length).toSorted((a, b) => a - b), [10, 10, 11]);
});

Deno.test("a link with an unanswered ping is used only where no other answers", async () => {
  const { network, caller, nodes, client } = cluster(2);
  await using _ = network;
  const [first, second] = nodes.map((node) => server(node));
  await network.settle();
  caller.peers.link("s1")!.health = "degraded";
  for (let i = 0; i < 10; i++) await client.safe("x");
  assert.deepEqual([first.ran.length, second.ran.length], [0, 10]);
  caller.peers.link("s2")!.cut();
  caller.peers.unreachable.add("s2");
  for (let i = 0; i < 10; i++) await client.safe("x");
  assert.deepEqual([first.ran.length, second.ran.length], [10, 10]);
});

Deno.test("a node that gossip gets no answer from is dialled only where there is no other", async () => {
  const { network, caller, nodes, client } = cluster(3);
  await using _ = network;
  const all = nodes.map((node) => server(node));
  await network.settle();
  for (const { id } of nodes) caller.peers.link(id)!.cut();
  const [suspect] = nodes;
  for (const { id } of nodes) {
    const health = id === suspect.id ? "unhealthy" : "healthy";
    caller.peers.gone(id, { state: "alive", health });
  }
  await client.safe("x");
  assert.equal(all[0].ran.length, 0);
});

Deno.test("a call for one node goes there and nowhere else", async () => {
  const { network, nodes, client } = cluster(3);
  await using _ = network;
  const all = nodes.map((node) => server(node));
  await network.settle();
  for (let i = 0; i < 5; i++) await client.safe("x", { node: "s2" });
  assert.deepEqual(all.map((it) => it.ran.length), [0, 5, 0]);
  const error = failureOf(client.safe("x", { node: "s9", timeout: 100 }));
  await network.clock.advance(120);
  assert.match((await error).message, /on s9/);
});

Deno.test("a server that was lost is tried again by itself, rarer and rarer, and used once it answers", async () => {
  const { network, caller, nodes, client } = cluster(2);
  await using _ = network;
  const [first, second] = nodes.map((node) => server(node));
  await network.settle();
  await client.safe("x");
  caller.peers.unreachable.add("s1");
  caller.peers.link("s1")!.cut();
  const dials = caller.peers.dials;
  for (let i = 0; i < 600; i++) {
    await client.safe("x");
    await network.clock.advance(100);
  }
  const tried = caller.peers.dials - dials;
  assert.ok(tried >= 6 && tried <= 12, `${tried} dials in a minute`);
  caller.peers.unreachable.delete("s1");
  for (let i = 0; i < 310; i++) {
    await client.safe("x");
    await network.clock.advance(100);
  }
  const before = [first.ran.length, second.ran.length];
  for (let i = 0; i < 10; i++) await client.safe("x");
  assert.deepEqual([first.ran.length - before[0], second.ran.length - before[1]], [5, 5]);
});

Deno.test("a server that is heard to have been started again is used at once", async () => {
  const network = new FakeNetwork();
  await using _ = network;
  const caller = network.add("c");
  const nodes = ["s1", "s2"].map((id) => network.add(id));
  for (const node of nodes) network.link("c", node.id);
  nodes.forEach((node) => server(node));
  await network.settle();
  const client = caller.layer.client(work);
  caller.peers.unreachable.add("s2");
  await network.crash("s2");
  for (let i = 0; i < 300; i++) {
    await client.safe("x");
    await network.clock.advance(100);
  }
  // Its record comes by way of s1: that is all the caller hears of it.
  caller.peers.unreachable.delete("s2");
  const again = server(network.add("s2"));
  network.link("s1", "s2");
  await network.settle();
  await client.safe("x");
  await network.settle();
  for (let i = 0; i < 10; i++) await client.safe("x");
  assert.ok(again.ran.length >= 5, `it served ${again.ran.length} calls`);
});

Deno.test("a service whose only node is called dead is reached all the same, one that left is not dialled", async () => {
  for (const state of ["dead", "left"] as const) {
    const network = new FakeNetwork();
    await using _ = network;
    const caller = network.add("c", { stateOf: (id) => id === "s" ? state : undefined });
    network.add("m");
    server(network.add("s"));
    // The caller hears of the service by way of another, and was never linked to it.
    network.link("c", "m");
    network.link("m", "s");
    await network.settle();
    const calling = caller.layer.client(work).safe("x", { timeout: 1000 }).then(
      () => "ok",
      () => "",
    );
    await network.clock.advance(1100);
    assert.equal(await calling, state === "dead" ? "ok" : "", state);
  }
});
