/** Routing, retries and ordering of session calls, against owners that the test moves. */
import assert from "node:assert/strict";
import { z } from "zod";
import { services } from "../../../core/contracts/services.ts";
import { sessionLimits } from "../../../core/contracts/sessions.ts";
import {
  type CallError,
  codeOf,
  defineService,
  defineSession,
  detached,
  isServiceError,
  type Node,
} from "../../../mod.ts";
import { transactionClient } from "../../../plugins/data/shards/requests/key_client.ts";
import { simulate, simulatedNode, type Simulation } from "../../../simulation.ts";
import { FakeOwners, journal } from "../../harness/fake_owners.ts";
import { restartPlugins } from "../../harness/reload.ts";

interface World {
  readonly sim: Simulation;
  readonly owners: FakeOwners;
  readonly a: Node;
  readonly b: Node;
  /** Hosts nothing. */
  readonly desk: Node;
  /** The hosts that refuse calls. */
  readonly unready: Set<string>;
}

async function inWorld(script: (world: World) => Promise<void>, seed = 1): Promise<void> {
  await simulate({ seed }, async (sim) => {
    const owners = new FakeOwners();
    const start = simulatedNode({
      plugins: { "static": { seeds: ["a:7000", "b:7000"] }, "fake-log": owners.plugin },
    });
    const { value: a } = await sim.node("a", start);
    const { value: b } = await sim.node("b", start);
    const { value: desk } = await sim.node("desk", start);
    const unready = new Set<string>();
    for (const node of [a, b]) owners.host(node, () => !unready.has(node.id));
    await sim.run(1000);
    await script({ sim, owners, a, b, desk, unready });
  });
}

const never = (): Promise<never> => new Promise(() => {});

Deno.test("typed calls and calls by name reach the owner, through middleware that sees the key", () =>
  inWorld(async ({ owners, a, desk }) => {
    owners.move("a");
    const seen: string[] = [];
    for (const node of [a, desk]) {
      node.use(({ side, key, input }, next) => {
        seen.push(`${side} ${key} ${input}`);
        return next();
      });
    }
    assert.equal(await desk.session(journal, "é/..").add("x"), 1);
    assert.deepEqual(seen, ["client é/.. x", "server é/.. x"]);
    assert.equal(await desk.get(services).call("journal", "add", "y", { key: "é/.." }), 2);
    assert.equal(await a.session(journal, "é/..").add("z", { idempotencyKey: "once" }), 3);
    assert.deepEqual(owners.calls.map((it) => [it.sequence, it.acknowledged]), [[1, 1], [2, 2], [
      1,
      1,
    ]]);
    assert.equal(owners.calls[2].idempotencyKey, "once");
    await assert.rejects(
      desk.session(journal, "k").add(""),
      (it) => isServiceError(journal, it) && it.data.key === "k",
    );
  }));

Deno.test("calls to one key keep their order and run once across a failover", async () => {
  const failures = ["clean", "silent", "pause", "move"] as const;
  for (let seed = 0; seed < 8; seed++) {
    await inWorld(async ({ sim, owners, desk, unready }) => {
      owners.move("a");
      const texts = Array.from({ length: 40 }, (_, at) => `${at}`);
      const answers = Promise.all(texts.map((it) => desk.session(journal, "k").add(it)));
      await sim.until(() => owners.entries("k").length >= 5 + seed);
      const failure = failures[seed % failures.length];
      if (failure === "pause") sim.pause("a", 60_000);
      else if (failure !== "move") sim.crash("a", { connections: failure });
      if (failure !== "move") await sim.run(2000);
      unready.add("b");
      owners.move("b");
      await sim.run(30);
      unready.clear();
      const sinceMs = sim.scheduler.now;
      assert.deepEqual(await answers, texts.map((_, at) => at + 1));
      assert.deepEqual(owners.entries("k"), texts);
      assert.ok(sim.scheduler.now - sinceMs < 500, `${failure}: the calls were held up`);
    }, seed);
  }
});

Deno.test("an unfinished call holds back the acknowledged number, but not other keys", () =>
  inWorld(async ({ owners, desk }) => {
    owners.move("a");
    owners.during = (text) => text === "slow" && never();
    const slow = desk.session(journal, "k").add("slow", { timeout: "1s" });
    const queued = desk.session(journal, "k").add("queued", { timeout: "500ms" });
    await desk.session(journal, "other").add("x");
    await transactionClient(desk.get(services), journal, "k", "t1").add("in a transaction");
    assert.deepEqual(owners.calls.map((it) => [it.acknowledged, it.transaction]), [[1, undefined], [
      1,
      undefined,
    ], [1, "t1"]]);
    await assert.rejects(queued, {
      code: "deadline_exceeded",
      mayHaveRun: false,
      message: /behind earlier calls/,
    });
    await assert.rejects(slow, { code: "deadline_exceeded", mayHaveRun: true });
    await desk.session(journal, "k").add("y");
    assert.equal(owners.calls.at(-1)!.acknowledged, 5);
  }));

Deno.test("a final error names the session and its shard, and says whether the call may have run", () =>
  inWorld(async ({ sim, owners, desk, unready }) => {
    const { add } = desk.session(journal, "k");
    await assert.rejects(add("x"), {
      code: "unavailable",
      mayHaveRun: false,
      message: /no node is known to host journal/,
    });
    unready.add("a");
    owners.move("a");
    await assert.rejects(add("x"), {
      code: "unavailable",
      mayHaveRun: false,
      message: /"k".*not the owner \(shard 0: primary a\)/,
    });
    unready.clear();
    owners.during = never;
    const interrupted = add("x");
    await sim.until(() => owners.calls.length > 0);
    sim.crash("a");
    await assert.rejects(interrupted, { code: "unavailable", mayHaveRun: true });
    owners.move("a", true);
    await assert.rejects(add("x"), { code: "state_lost", mayHaveRun: false });
    owners.during = undefined;
    const parts = { version: 1, state: z.null(), methods: { add: journal.methods.add } };
    const restarting = desk.session(defineSession("journal", { ...parts, ifLost: "empty" }), "k")
      .add("y");
    await sim.run(500);
    owners.move("b");
    await restarting;
    const methods = { append: journal.methods.add };
    const newer = desk.session(defineSession("journal", { ...parts, version: 2, methods }), "k");
    await assert.rejects(newer.append("z"), { mayHaveRun: false, message: /b hosts version 1/ });
  }));

Deno.test("a key's queue is bounded, and all of it fails when the shard is lost", () =>
  inWorld(async ({ owners, desk }) => {
    const { add } = desk.session(journal, "k");
    const calls = Array.from(
      { length: 1 + sessionLimits.queuedCalls },
      () => add("x").catch(codeOf),
    );
    await assert.rejects(add("x"), { code: "overloaded", mayHaveRun: false });
    owners.move("a", true);
    assert.deepEqual(new Set(await Promise.all(calls)), new Set(["state_lost"]));
  }));

Deno.test("wrong uses of sessions fail with an error that says what to do", () =>
  inWorld(async ({ sim, owners, desk }) => {
    owners.move("a");
    const code = "invalid_argument";
    const plain = defineService("plain", { version: 1, methods: { add: journal.methods.add } });
    desk.serve(plain, { add: () => 0 });
    for (const key of ["", "é".repeat(129), "\ud800", 7 as never]) {
      assert.throws(() => desk.session(journal, key), { code, message: /session key/ });
    }
    assert.throws(() => desk.client(journal), { code, message: /use node.session/ });
    assert.throws(() => desk.serve(journal, {} as never), { code, message: /use node.host/ });
    assert.throws(() => desk.session(plain as never, "k"), { code, message: /not a session type/ });
    assert.throws(() => desk.host(plain as never, {} as never), {
      code,
      message: /not a session type/,
    });
    const { call, client } = desk.get(services);
    await assert.rejects(client(journal).add("x"), { code, message: /needs a key/ });
    await assert.rejects(call("journal", "add", "x"), { code, message: /needs a key/ });
    await assert.rejects(call("plain", "add", "x", { key: "k" }), {
      code,
      message: /omit the key/,
    });
    await assert.rejects(call("journal", "add", "x", { key: "k", node: "b" }), { code });
    await assert.rejects(desk.session(journal, "k").add(Symbol() as never), {
      code,
      message: /input/,
    });
    const { value: bare } = await sim.node("bare", simulatedNode());
    assert.throws(() => bare.session(journal, "k"), { code: "plugin_missing" });
    assert.throws(() => bare.host(journal, {} as never), { code: "plugin_missing" });
  }));

Deno.test("the chain passes through services on other nodes, but not into detached work", () =>
  inWorld(async ({ owners, b, a, desk }) => {
    owners.move("a");
    const relay = defineService("relay", {
      version: 1,
      methods: { on: { input: z.void(), output: z.unknown() } },
    });
    desk.serve(relay, {
      async on(_, { metadata }) {
        // This node's first call to the key is still in flight, and must not hold this one up.
        await desk.session(journal, "k").add("cycle");
        await detached(() => desk.session(journal, "other").add("detached"));
        return metadata;
      },
    });
    owners.during = async (text) => {
      if (text === "outer") await b.session(journal, "inner").add("inner");
      if (text === "inner") assert.deepEqual(await a.client(relay).on(), {});
    };
    await desk.session(journal, "k").add("outer");
    assert.deepEqual(owners.calls.map((it) => it.chain), [[], ["journal/k"], [
      "journal/k",
      "journal/inner",
    ], []]);
  }));

Deno.test("a subscription resumes on each new owner without a gap or a repeat", () =>
  inWorld(async ({ sim, owners, b, desk }) => {
    owners.move("a");
    const { add } = b.session(journal, "k");
    await add("before");
    const events = desk.session(journal, "k").subscribe();
    const first = events.next();
    await sim.run(100);
    // No event has arrived yet, so only the marker tells where to resume.
    sim.crash("a", { connections: "silent" });
    await sim.run(60_000);
    owners.entries("k").push("missed");
    owners.move("b");
    assert.deepEqual((await first).value, { sequence: 2, value: "missed" });
    await add("unread");
    await sim.run(100);
    sim.reset("b", "desk");
    await add("later");
    await sim.run(1000);
    assert.equal((await events.next()).value.value, "unread");
    assert.equal((await events.next()).value.value, "later");
    const replay = desk.session(journal, "k").subscribe({ after: 0 });
    assert.equal((await replay.next()).value.value, "before");
    await replay.return!();
    owners.move("b", true);
    await assert.rejects(events.next(), (it: CallError) => it.code === "state_lost");
  }));

Deno.test("a session's client, its waiting calls and its subscriptions survive a reload", () =>
  inWorld(async ({ sim, owners, desk, unready }) => {
    owners.move("a");
    const { add, subscribe } = desk.session(journal, "k");
    const events = subscribe();
    const first = events.next();
    await sim.run(100);
    unready.add("a");
    const added = Promise.all([add("1"), add("2"), add("3")]);
    await sim.run(100);
    const before = desk.get(services);
    await restartPlugins(desk);
    assert.notEqual(desk.get(services), before);
    unready.clear();
    assert.deepEqual(await added, [1, 2, 3]);
    assert.deepEqual((await first).value, { sequence: 1, value: "1" });
    await events.return!();
  }));

Deno.test("with real hosts, calls and events keep their order across a crash", async () => {
  const counter = defineSession("counter", {
    version: 1,
    shards: 6,
    state: z.object({ count: z.int() }),
    events: z.int(),
    methods: {
      next: { input: z.void(), output: z.int(), timeout: "60s" },
      ask: { input: z.string(), output: z.void() },
    },
  });
  await simulate({ seed: 1 }, async (sim) => {
    const plugins = { raft: true, static: { seeds: ["a:7000", "b:7000", "c:7000"] } };
    for (const name of ["a", "b", "c"]) {
      const { value: node } = await sim.node(name, simulatedNode({ plugins }));
      node.host(counter, {
        create: () => ({ count: 0 }),
        next(_, { state, publish }) {
          publish(++state.count);
          return state.count;
        },
        ask: (other, { key }) => node.session(counter, other).ask(key),
      });
    }
    const { value: desk } = await sim.node(
      "desk",
      simulatedNode({ plugins, node: { type: "hyphae" } }),
    );
    await sim.run(30_000);
    await assert.rejects(desk.session(counter, "p").ask("q"), {
      code: "too_deep",
      message: /counter\/p -> counter\/q -> counter\/p/,
    });
    const counts = Array.from({ length: 20 }, (_, at) => at + 1);
    let answered = 0;
    const checked = Promise.all([..."abcdefghijkl"].map(async (key) => {
      const { next, subscribe } = desk.session(counter, key);
      const answers = Promise.all(counts.map(() => next().finally(() => answered++)));
      const events: number[] = [];
      for await (const { value } of subscribe({ after: 0 })) {
        if (events.push(value) === counts.length) break;
      }
      assert.deepEqual([await answers, events], [counts, counts]);
    }));
    await sim.until(() => answered > 50);
    sim.crash("b", { connections: "silent" });
    await checked;
  });
});
