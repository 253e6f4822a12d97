// The bounds of this room that no other test reaches on its way.
import { FakeHost } from "../../../tests/doubles/kernel.ts";
import { NodePolicy } from "../../cluster/identity/policy.ts";
import { encode } from "@mycnet/protocols/codec";
import assert from "node:assert/strict";
import { z } from "zod";
import { decodeFailure } from "../../../core/kit/failure.ts";
import { defaultResultLimits, KeyedRequests } from "../../shared/calls/keyed.ts";
import { CachedClock, Deadlines } from "../../../core/kit/time.ts";
import { Tracing } from "../../shared/calls/tracing.ts";
import { cluster, FakeNetwork, server } from "../../../tests/doubles/services.ts";
import { ReloadGates } from "../../shared/node/reload_gate.ts";
import { MiddlewareChain } from "./middleware.ts";
import { type CallError, defineService } from "../../../service.ts";
import { ServiceServer } from "./server/server.ts";

Deno.test("more methods than are remembered can be called by name, all of them as often as one likes", async () => {
  await using network = new FakeNetwork();
  const node = network.add("a");
  const names = Array.from({ length: 700 }, (_, at) => `m${at}`);
  for (const service of ["one", "two"]) {
    const definition = defineService(service, {
      version: 1,
      methods: Object.fromEntries(names.map((it) => [it, { input: z.any(), output: z.string() }])),
    });
    node.layer.serve(
      definition,
      Object.fromEntries(names.map((it) => [it, () => `${service} ${it}`])),
    );
  }
  for (let round = 0; round < 2; round++) {
    for (const service of ["one", "two"]) {
      const answers = await Promise.all(names.map((it) => node.layer.call(service, it, 0)));
      assert.deepEqual(answers, names.map((it) => `${service} ${it}`));
    }
  }
});

Deno.test("ten thousand calls may wait for a server; one more fails at once, and those of other services wait", async () => {
  const { network, caller, nodes, client } = cluster(1);
  await using _network = network;
  const waiting = Array.from({ length: 10_000 }, (_, at) => client.safe(`${at}`));
  const beyond: CallError = await client.once("x").then(() => assert.fail("it waited"), (it) => it);
  assert.equal(beyond.code, "overloaded");
  assert.equal(beyond.mayHaveRun, false);
  const named = await caller.layer.call("work", "safe", "x").catch((it) => it);
  assert.equal((named as CallError).code, "overloaded");
  assert.equal(await caller.layer.appears("work", { timeoutMs: 100 }), false);
  const other = caller.layer.call("other", "safe", "x", { timeout: 1 }).catch((it) => it);
  server(nodes[0], () => "done");
  let over = false;
  const settled = Promise.allSettled(waiting).finally(() => over = true);
  await network.clock.until(() => over, 10_000);
  const answers = await settled;
  const codes = new Set(answers.map((it) => it.status === "fulfilled" ? it.value : it.reason.code));
  assert.deepEqual([...codes], ["done"]);
  await network.clock.advance(20);
  assert.equal((await other as CallError).code, "unavailable", "it waited for its time");
});

Deno.test("the inputs of calls that were given up count until their handlers have finished", async () => {
  const host = new FakeHost();
  const clock = new CachedClock(host);
  const [deadlines, chain, tracing] = [
    new Deadlines(host),
    new MiddlewareChain(new ReloadGates(host, "requests")),
    new Tracing(),
  ];
  const results = defaultResultLimits;
  const limits = () => ({
    maxConcurrentCalls: 1000,
    maxEndlessStreams: 1000,
    maxDepth: 1,
    results,
    rates: new Map(),
  });
  const keys = new KeyedRequests({ now: () => host.now() });
  const policy = new NodePolicy(host);
  const deps = { host, clock, deadlines, chain, limits, keys, tracing, policy, self: "b" };
  const serving = new ServiceServer(deps);
  const gate = Promise.withResolvers<void>();
  const methods = { put: { input: z.any(), output: z.any() } };
  serving.add(defineService("box", { version: 1, methods }), { put: () => gate.promise });
  const input = encode(new Uint8Array(16 * 1024 * 1024 - 5));
  const refused: string[] = [];
  const call = (id: string) => {
    const peer = { cluster: "test", type: "hyphae", id, generation: 1, version: "1" } as const;
    const exchange = {
      link: { peer, tags: {}, full: false, writable: () => Promise.resolve() },
      respond: () => true,
      fail: (failure: Uint8Array) => void refused.push(`${id}: ${decodeFailure(failure).code}`),
      item: () => true,
      grant: () => {},
    };
    const given = serving.request(exchange, { route: "box/put" }, input, false);
    given?.closed({ code: "cancelled", message: "", sent: true });
  };
  for (let at = 0; at < 16; at++) call("greedy");
  assert.deepEqual([serving.active, refused], [16, []]);
  call("greedy");
  call("modest");
  assert.deepEqual([serving.active, refused], [17, ["greedy: overloaded"]]);
  gate.resolve();
  await host.barrier();
  assert.equal(serving.active, 0);
  call("greedy");
  assert.equal(refused.length, 1);
  deadlines[Symbol.dispose]();
});

Deno.test("stuck calls of the application leave room for the runtime's services", async () => {
  await using network = new FakeNetwork();
  const node = network.add("a", { settings: { maxConcurrentCalls: 2 } });
  const gate = Promise.withResolvers<void>();
  const methods = { run: { input: z.any(), output: z.void() } };
  node.layer.serve(defineService("stuck", { version: 1, methods }), { run: () => gate.promise });
  node.layer.serve(defineService("mycnet.leases", { version: 1, methods }), { run: () => {} });
  const call = (service: string) => node.layer.call(service, "run", 0);
  const stuck = Promise.allSettled([call("stuck"), call("stuck")]);
  await network.settle();
  const renewal = call("mycnet.leases").then(() => "ok", (error) => error.code);
  await network.settle();
  gate.resolve();
  await stuck;
  assert.equal(await renewal, "ok");
});
