// Calls whose handler kills its process each time. Their timeouts are long, so only a limit on the
// losses can end the crashes.
import assert from "node:assert/strict";
import { z } from "zod";
import {
  type CallError,
  defineService,
  defineSession,
  defineWorkflow,
  type Node,
} from "../../../mod.ts";
import type { Simulation } from "../../../simulation.ts";
import { sampled, sampledPairs } from "../../harness/seeds.ts";
import { extendedScenario, scenario } from "../harness.ts";
import { type Program, Supervised } from "./supervised.ts";

const once = { seeds: 2, runs: 1, stopNodes: false } as const;
const patient = { timeout: 280_000 };
const three = ["a", "b", "c"];
const nothing = { input: z.void(), output: z.void() };
const wait = { input: z.int(), output: z.void() };

const report = defineSession("report", {
  version: 1,
  shards: 1,
  state: z.object({ built: z.int() }),
  methods: { explode: wait, build: wait, count: { input: z.void(), output: z.int() } },
});
const images = defineService("images", {
  version: 1,
  methods: {
    once: nothing,
    again: { ...nothing, idempotent: true },
    nested: { ...nothing, idempotent: true },
  },
});
const front = defineService("front", {
  version: 1,
  methods: { forward: { ...nothing, idempotent: true } },
});

function hostReports({ node, die, sleep }: Program): void {
  node.host(report, {
    create: () => ({ built: 0 }),
    async explode(afterMs) {
      if (afterMs > 0) await sleep(afterMs);
      await die();
    },
    async build(forMs, { state }) {
      await sleep(forMs);
      state.built++;
    },
    count: (_, { state }) => state.built,
  });
}

function serveImages({ node, die }: Program): void {
  node.serve(images, { once: die, again: die, nested: () => node.client(images).again() });
}

/** Returns the error of a call that must fail. */
function failureOf(call: Promise<unknown>): Promise<CallError> {
  return call.then(() => assert.fail("the call has succeeded"), (error) => error);
}

function assertGivenUp(error: CallError, cluster: Supervised, name: RegExp): void {
  assert.equal(cluster.crashes.length, 4, `${cluster.crashes}: ${error.message}`);
  assert.equal(error.code, "internal");
  assert.equal(error.mayHaveRun, true);
  assert.match(error.message, /its process was lost 4 times/);
  assert.match(error.remedy, /memory/);
  assert.match(cluster.logged(/Gave up a session call/).join(), name);
}

const connectionEnds = ["reset", "clean", "silent"] as const;
for (const [connections, hosts] of sampledPairs(connectionEnds, [["a"], three])) {
  const sentence = `a session call is given up at its fourth crash (${connections}, ${hosts})`;
  scenario(sentence, once, async (sim) => {
    const cluster = await new Supervised(sim, { hosts, raft: true, connections })
      .start(hostReports);
    const huge = (await cluster.caller("x")).session(report, "huge");
    const failure = failureOf(huge.explode(0, patient));
    const later = huge.build(10, patient);
    assertGivenUp(await failure, cluster, /explode.*huge/);
    await later;
    assert.equal(await huge.count(), 1);
  });
}

extendedScenario("session calls of any node finish beside one that kills", once, async (sim) => {
  const cluster = await new Supervised(sim, { hosts: three, raft: true }).start(hostReports);
  const callers = [await cluster.caller("x"), await cluster.caller("y")];
  const failure = failureOf(callers[0].session(report, "huge").explode(300, patient));
  const innocent = [1, 2, 3, 4, 5, 6].map((it) => callers[it % 2].session(report, `small ${it}`));
  await Promise.all(innocent.map((it) => it.build(1000, patient)));
  assertGivenUp(await failure, cluster, /huge/);
  for (const session of innocent) assert.equal(await session.count(undefined, patient), 1);
});

const troubles: Record<string, (sim: Simulation, cluster: Supervised) => Promise<void>> = {
  "broken links": (sim) => {
    for (const id of three) sim.reset("x", id);
    return Promise.resolve();
  },
  async partitions(sim) {
    for (const id of three) {
      using _cut = sim.partition([id], ["x", ...three.filter((it) => it !== id)]);
      await sim.run(5000);
    }
  },
  async "planned restarts"(sim, { hosts }) {
    for (const host of hosts) {
      await host.stop();
      await host.start();
      await sim.run(3000);
    }
  },
};
for (const [name, trouble] of Object.entries(troubles)) {
  extendedScenario(`${name} are not losses of a session call`, once, async (sim) => {
    let runs = 0;
    const cluster = await new Supervised(sim, { hosts: three, raft: true }).start((program) => {
      program.node.host(report, {
        create: () => ({ built: 0 }),
        explode() {},
        build: (forMs) => ++runs <= 8 ? program.sleep(forMs) : undefined,
        count: () => 0,
      });
    });
    const caller = await cluster.caller("x");
    const call = caller.session(report, "slow").build(60_000, { timeout: 3_600_000 });
    let isOver = false;
    call.catch(() => {}).finally(() => isOver = true);
    while (!isOver) {
      await sim.run(3000);
      await trouble(sim, cluster);
    }
    await call;
  });
}

extendedScenario("the attempts of a transaction share their losses", once, async (sim) => {
  const cluster = await new Supervised(sim, { hosts: three, raft: true }).start(hostReports);
  const caller = await cluster.caller("x");
  const error = await failureOf(caller.transaction(async (tx) => {
    await tx.session(report, "small").build(1);
    await tx.session(report, "huge").explode(0);
  }, patient));
  assertGivenUp(error, cluster, /explode.*huge/);
  assert.equal(await caller.session(report, "small").count(undefined, patient), 0);
});

const outerLayers: Record<string, (node: Node, call: () => Promise<void>) => Promise<unknown>> = {
  "an idempotent call"(node, call) {
    node.serve(front, { forward: call });
    return failureOf(node.client(front, { attempts: 20 }).forward(undefined, patient));
  },
  "a guaranteed message"(node, call) {
    node.handle("custom.report", call);
    return node.send(node.id, "custom.report", new Uint8Array(), { reliability: "guaranteed" });
  },
};
for (const [name, start] of Object.entries(outerLayers)) {
  scenario(`${name} does not repeat a session call that was given up`, once, async (sim) => {
    const cluster = await new Supervised(sim, { hosts: ["a"], raft: true }).start(hostReports);
    const caller = await cluster.caller("x");
    await start(caller, () => caller.session(report, "huge").explode(0, patient));
    await sim.run(120_000);
    assert.equal(cluster.crashes.length, 4);
  });
}

for (const request of ["start", "signal"]) {
  scenario(`a workflow's ${request} kills at most four hosts`, once, async (sim) => {
    const order = defineWorkflow("order", {
      version: 1,
      input: z.void(),
      signals: { go: z.int() },
    });
    const cluster = await new Supervised(sim, { hosts: ["a"], raft: true }).start((program) => {
      program.node.host(order, async (_, run) => {
        if (request === "signal") await run.signal("go");
        await program.die();
      });
    });
    const run = (await cluster.caller("x")).workflow(order, "huge");
    await run.start().then(() => run.signal("go", 1)).catch(() => {});
    await sim.run(120_000);
    assert.ok(cluster.crashes.length > 0 && cluster.crashes.length <= 4, `${cluster.crashes}`);
  });
}

const persistent = { ...patient, attempts: 100 };
const serviceCalls: Record<string, [most: number, call: (node: Node) => Promise<unknown>]> = {
  "a call": [1, (node) => node.client(images).once(undefined, persistent)],
  "a call with a key": [
    1,
    (node) =>
      node.client(images).once(undefined, { ...persistent, idempotencyKey: "k", node: "s0" }),
  ],
  "an idempotent call": [3, (node) => node.client(images).again(undefined, persistent)],
  "a hedged call": [4, (node) => node.client(images).again(undefined, { ...persistent, hedge: 1 })],
};
for (const [name, [most, call]] of Object.entries(serviceCalls)) {
  for (const servers of sampled([1, 8])) {
    scenario(`${name} kills at most ${most} of ${servers} servers`, once, async (sim) => {
      const hosts = Array.from({ length: servers }, (_, at) => `s${at}`);
      const cluster = await new Supervised(sim, { hosts }).start(serveImages);
      const error = await failureOf(call(await cluster.caller("x")));
      await sim.run(30_000);
      assert.ok(cluster.crashes.length <= most, `${cluster.crashes}`);
      assert.equal(error.mayHaveRun, true);
    });
  }
}

// A handler that is lost with its own inner call counts its losses apart from that call's. With
// several such servers the two limits multiply, so this bound holds for one only.
scenario("a nested call kills its only server at most 4 times", once, async (sim) => {
  const cluster = await new Supervised(sim, { hosts: ["s"] }).start(serveImages);
  const error = await failureOf(
    (await cluster.caller("x")).client(images).nested(undefined, persistent),
  );
  await sim.run(30_000);
  assert.ok(cluster.crashes.length <= 4, `${cluster.crashes}`);
  assert.equal(error.mayHaveRun, true);
});

scenario("a forwarded call kills at most 3 of 7 servers", once, async (sim) => {
  const hosts = Array.from({ length: 8 }, (_, at) => `s${at}`);
  const cluster = await new Supervised(sim, { hosts }).start((program) => {
    const { node } = program;
    if (node.id !== "s0") return serveImages(program);
    node.serve(front, { forward: () => node.client(images).again(undefined, persistent) });
  });
  const error = await failureOf(
    (await cluster.caller("x")).client(front).forward(undefined, persistent),
  );
  await sim.run(30_000);
  assert.ok(cluster.crashes.length <= 3, `${cluster.crashes}`);
  assert.equal(error.mayHaveRun, true);
});
