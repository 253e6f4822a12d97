import assert from "node:assert/strict";
import type { DiscoveredNode } from "../../core/contracts/discovery.ts";
import { FakeHost } from "../../tests/doubles/kernel.ts";
import {
  type Entry,
  inOrder,
  readRegistration,
  type Registry,
  serverSource,
} from "./node_source.ts";

const node = (id: string, port = 1): DiscoveredNode => ({ id, addresses: [`tls://h:${port}`] });

/** Runs a server's source as a plugin's scope would. */
function startSource(host: FakeHost, registry: Registry) {
  const owned = new AsyncDisposableStack();
  const stop = new AbortController();
  let health;
  const { discover, watch } = serverSource({
    id: "s",
    host,
    signal: stop.signal,
    own: (it) => owned.use(it),
    contribute(_slot, value) {
      health = value;
      return new AsyncDisposableStack();
    },
  }, registry);
  owned.defer(() => stop.abort());
  return { discover, watch, health, [Symbol.asyncDispose]: () => owned.disposeAsync() };
}

/** A server that is there as long as the test says, and notes when it is asked. */
class FakeRegistry {
  readonly name = "the server";
  readonly asked: number[] = [];
  up = true;
  entries: readonly Entry[] = [];
  #gone = Promise.withResolvers<never>();

  constructor(readonly host: FakeHost) {}

  follow(found: (entries: readonly Entry[]) => void, signal: AbortSignal): Promise<void> {
    this.asked.push(this.host.now());
    if (!this.up) return Promise.reject(new Error("connection refused"));
    found(this.entries);
    const gone = this.#gone;
    signal.addEventListener("abort", () => gone.reject(signal.reason));
    return gone.promise;
  }

  fail(): void {
    this.up = false;
    this.#gone.reject(new Error("it hung up"));
    this.#gone = Promise.withResolvers();
  }
}

Deno.test("nodes that lost a server at one moment come back to it spread out, and ever more rarely", async () => {
  const firsts = new Set<number>();
  for (let seed = 1; seed <= 50; seed++) {
    const host = new FakeHost(seed);
    const server = new FakeRegistry(host);
    const source = startSource(host, server);
    await host.barrier();
    await host.advance(60_000);
    const lostMs = host.now();
    server.fail();
    await host.barrier();
    for (let i = 0; i < 600; i++) await host.advance(1000);
    const waits = server.asked.slice(1).map((it) => it - lostMs);
    firsts.add(Math.floor(waits[0]! / 100));
    assert.ok(waits[0]! <= 2000, `first again after ${waits[0]} ms`);
    assert.ok(waits.length > 15 && waits.length < 80, `${waits.length} tries in ten minutes`);
    assert.match(source.health().reason!, /no response from the server since .*last known nodes/);
    server.up = true;
    for (let i = 0; i < 31; i++) await host.advance(1000);
    assert.equal(source.health().status, "healthy");
    await source[Symbol.asyncDispose]();
    assert.equal(host.pendingTimers, 0);
  }
  assert.ok(firsts.size > 1, "all came back at the same moment");
});

Deno.test("of entries with one id the latest counts, in whatever order they come", async () => {
  const host = new FakeHost();
  const server = new FakeRegistry(host);
  server.entries = [
    { node: node("a", 2), revision: 7 },
    { node: node("a", 1), revision: 3 },
    { node: { addresses: ["tls://h:9"] } },
  ];
  await using source = startSource(host, server);
  const { discover } = source; // Taken apart, as programs do.
  const nodes = await discover(new AbortController().signal);
  assert.deepEqual(
    new Set(nodes.map((it) => it.addresses[0])),
    new Set(["tls://h:2", "tls://h:9"]),
  );
});

Deno.test("a list that changes a thousand times in a second is told ten times, and then as it is", async () => {
  const host = new FakeHost();
  let change = (_: readonly Entry[]) => {};
  await using source = startSource(host, {
    name: "the server",
    follow: (found, signal) => {
      change = found;
      return host.sleep(Infinity, signal);
    },
  });
  const told: string[] = [];
  const stop = new AbortController();
  const watching = (async () => {
    for await (const nodes of source.watch(stop.signal)) told.push(nodes[0]!.addresses[0]!);
  })();
  for (let i = 1; i <= 1000; i++) {
    change([{ node: node("a", i) }]);
    await host.advance(1);
  }
  await host.advance(100);
  assert.ok(told.length <= 12, `${told.length} times`);
  assert.equal(told.at(-1), "tls://h:1000");
  stop.abort();
  await watching;
});

Deno.test("nodes stand by priority, and among equals first as often as their weight says", () => {
  const host = new FakeHost();
  const entries: Entry[] = [
    { node: node("late"), priority: 2, weight: 1000 },
    { node: node("heavy"), priority: 1, weight: 30 },
    { node: node("light"), priority: 1, weight: 10 },
    { node: node("never"), priority: 1, weight: 0 },
  ];
  const firsts: Record<string, number> = {};
  for (let i = 0; i < 4000; i++) {
    const order = inOrder(entries, () => host.random()).map(({ id }) => id!);
    assert.equal(order[3], "late");
    firsts[order[0]!] = (firsts[order[0]!] ?? 0) + 1;
  }
  assert.ok(Math.abs(firsts.heavy! / 4000 - 0.75) < 0.05, JSON.stringify(firsts));
  assert.ok((firsts.never ?? 0) < 20, JSON.stringify(firsts));
});

Deno.test("what a server gives back is a registration or nothing", () => {
  const good = { id: "a", addresses: ["tls://h:1"], metadata: { type: "hyphae" } };
  assert.deepEqual(readRegistration({ ...good, later: "field" }), good);
  const bad = [
    null,
    "a",
    { ...good, id: "A b" },
    { ...good, addresses: [] },
    { ...good, addresses: ["nowhere"] },
    { ...good, addresses: Array(17).fill("tls://h:1") },
    { ...good, metadata: { type: 7 } },
  ];
  assert.deepEqual(bad.map(readRegistration), bad.map(() => undefined));
});
