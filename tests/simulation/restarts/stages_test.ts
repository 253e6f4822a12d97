// A plugin that imports only entry points stops as a built-in one does.
import assert from "node:assert/strict";
import { z } from "zod";
import { defineService, defineSession, defineTable, type Node } from "../../../mod.ts";
import {
  capability,
  definePlugin,
  type Holder,
  holders,
  type Scope,
  services,
} from "../../../plugin.ts";
import { stayHooks } from "../../../core/contracts/node.ts";
import { type SimNode, simulatedNode, type Simulation } from "../../../simulation.ts";
import { scenario } from "../harness.ts";

const once = { seeds: 1, runs: 1, stopNodes: false } as const;
const stages = ["ingress", "data", "work", "last", "output", "vote"] as const;
const letters = defineTable("letters", { version: 1, shards: 1, state: z.int() });
const methods = { ping: { input: z.void(), output: z.void() } };
const inbox = defineService("inbox", { version: 1, methods });

type Setup = (scope: Scope<unknown, Record<string, never>>) => unknown;

function pluginOf(setup: Setup, provides = capability<unknown>("mail")) {
  return definePlugin({
    name: "acme.mail",
    summary: "Sends letters.",
    provides,
    needs: {},
    config: z.strictObject({}),
    setup: (scope) => setup(scope) ?? {},
  });
}

/** Returns the setup of a plugin that has these holders. */
function holding(...all: Partial<Holder>[]): Setup {
  return ({ contribute }) => {
    for (const holder of all) contribute(holders, { holdings: () => [], ...holder });
  };
}

async function startOne(sim: Simulation, setup: Setup): Promise<SimNode<Node>> {
  const node = await sim.node("a", simulatedNode({ plugins: { mail: { use: pluginOf(setup) } } }));
  await sim.run(1000);
  return node;
}

/** Starts three full nodes that host the table. The first one has the plugin. */
async function startCluster(sim: Simulation, setup: Setup): Promise<SimNode<Node>[]> {
  const plugins = { static: { seeds: ["a:7000"] }, raft: true };
  const mail = { use: pluginOf(setup) };
  const nodes = [await sim.node("a", simulatedNode({ plugins: { ...plugins, mail } }))];
  for (const name of ["b", "c"]) nodes.push(await sim.node(name, simulatedNode({ plugins })));
  for (const { value } of nodes) value.host(letters);
  await sim.run(20_000);
  return nodes;
}

/** Stops the nodes together, and returns the virtual time that it took, in ms. */
async function stopAll(sim: Simulation, nodes: readonly SimNode<Node>[]): Promise<number> {
  const sinceMs = sim.now;
  await Promise.all(nodes.map((it) => it.stop()));
  return sim.now - sinceMs;
}

/** Returns the plugin and stage of each step that a stop has skipped. */
function skipped(sim: Simulation): string[] {
  return sim.logs.filter(({ message }) => message === "A plugin's handover failed")
    .map(({ fields }) => `${fields.plugin} ${fields.stage}`);
}

const never = (): Promise<void> => new Promise(() => {});

for (const stage of ["ingress", "work", "last"] as const) {
  scenario(`work of the stage "${stage}" uses its node while all stop`, once, async (sim) => {
    let isBusy = true;
    const holder = { stage, isBusy: () => isBusy, handOver: () => running };
    const nodes = await startCluster(sim, holding(holder));
    const node = nodes[0].value;
    node.serve(inbox, { ping() {} });
    const running = sim.run(2000).then(async () => {
      await node.client(inbox).ping();
      await node.table(letters).insert("first", 1);
      isBusy = false;
    });
    await Promise.all([stopAll(sim, nodes), running]);
    assert.equal(isBusy, false);
  });
}

for (const stage of ["work", "last"] as const) {
  scenario(`a holder of "${stage}" has the cluster for its own timeout`, once, async (sim) => {
    let isBusy = true;
    const holder = { stage, drainTimeoutMs: 20_000, isBusy: () => isBusy, handOver: () => running };
    let wasEarly = false;
    const later = {
      stage: stage === "work" ? "last" : "output",
      handOver: () => void (wasEarly = isBusy),
    } as const;
    const nodes = await startCluster(sim, holding(holder, later));
    const node = nodes[0].value;
    node.serve(inbox, { ping() {} });
    const running = sim.run(15_000).then(async () => {
      await node.client(inbox).ping();
      await node.table(letters).insert("first", 1);
      isBusy = false;
    });
    await Promise.all([stopAll(sim, nodes), running]);
    assert.deepEqual({ isBusy, wasEarly }, { isBusy: false, wasEarly: false });
  });
}

scenario("nodes stay for a busy one whose signal comes later", once, async (sim) => {
  let isBusy = true;
  const holder = { stage: "work", isBusy: () => isBusy, handOver: () => running } as const;
  const [a, ...others] = await startCluster(sim, holding(holder));
  const node = a.value;
  const running = sim.run(2000).then(async () => {
    await node.table(letters).insert("first", 1);
    isBusy = false;
  });
  await Promise.all([stopAll(sim, others), sim.run(500).then(() => a.stop()), running]);
  assert.equal(isBusy, false);
});

scenario("a holder that stays busy, or cannot tell, has only its time", once, async (sim) => {
  const broken = { isBusy: () => assert.fail("no database") };
  const nodes = await startCluster(sim, holding({ stage: "work", isBusy: () => true }, broken));
  const tookMs = await stopAll(sim, nodes.slice(0, 2));
  assert.ok(tookMs >= 5000 && tookMs < 7000, `it took ${tookMs} ms`);
  assert.match(JSON.stringify(sim.logs), /isBusy failed.{0,80}"plugin":"mail"/);
});

scenario("no timer starts while all nodes stop, and none is cut off", once, async (sim) => {
  const ticker = defineSession("ticker", { version: 1, shards: 1, state: z.null(), methods });
  const nodes = await startCluster(sim, holding());
  const runs = { started: 0, finished: 0 };
  for (const { value: node } of nodes) {
    node.host(ticker, {
      create: () => null,
      async ping(_, { setTimer }) {
        runs.started++;
        await sim.run(700);
        await node.table(letters).insert(`${runs.started}`, 1);
        setTimer("next", { method: "ping", after: 1 });
        runs.finished++;
      },
    });
  }
  await sim.run(10_000);
  await nodes[0].value.session(ticker, "key").ping();
  await sim.until(() => runs.started === 3);
  await stopAll(sim, nodes);
  assert.deepEqual(runs, { started: 3, finished: 3 });
});

scenario("the stop of a drained node cuts off no timer", once, async (sim) => {
  const ticker = defineSession("ticker", { version: 1, shards: 1, state: z.null(), methods });
  const a = await sim.node("a", simulatedNode({ plugins: { raft: true } }));
  const node = a.value;
  const runs = { started: 0, finished: 0 };
  node.host(ticker, {
    create: () => null,
    async ping(_, { setTimer }) {
      runs.started++;
      await sim.run(3000);
      setTimer("next", { method: "ping", after: 1 });
      runs.finished++;
    },
  });
  await sim.run(10_000);
  await node.session(ticker, "key").ping();
  await sim.track("drain", node.drain());
  const before = runs.started;
  await sim.until(() => runs.started > before);
  await a.stop();
  assert.deepEqual(runs, { started: before + 1, finished: before + 1 });
});

const operations = {
  "a stop": {
    run: (node: Node) => node.stop(),
    expected: "ingress:stop data:stop work:stop last:stop output:stop vote:stop",
  },
  "a drain and its stop": {
    run: (node: Node) => node.drain().then(() => node.stop()),
    expected: "data:drain work:drain last:drain output:drain vote:drain " +
      "ingress:stop work:stop last:stop output:stop vote:stop",
  },
  "a forced leave": {
    run: (node: Node) => node.cluster.leave("leaving", { force: true }),
    expected: "ingress:stop vote:leave data:drain work:stop last:stop output:drain vote:drain " +
      "data:leave output:leave",
  },
};

for (const [name, { run, expected }] of Object.entries(operations)) {
  scenario(`the stages of ${name} run in order`, once, async (sim) => {
    const ended: string[] = [];
    const all = stages.map((stage): Partial<Holder> => ({
      stage,
      holdings: () => stage === "work" ? [{ name: "a letter", blocker: "it is unread" }] : [],
      async handOver({ operation }) {
        await sim.run(stage === "data" ? 10 : 20);
        ended.push(`${stage}:${operation}`);
      },
    }));
    const { value: node } = await startOne(sim, holding(...all));
    await sim.track(name, run(node));
    assert.equal(ended.join(" "), expected);
    assert.doesNotMatch(JSON.stringify(sim.logs), /a letter/);
  });
}

scenario("a holder's own timeout yields only to that of a drain", once, async (sim) => {
  const timeouts: number[] = [];
  const { value: node } = await startOne(
    sim,
    holding({
      stage: "work",
      drainTimeoutMs: 30_000,
      async handOver({ timeoutMs }) {
        timeouts.push(timeoutMs);
        await sim.run(timeoutMs);
      },
    }),
  );
  await sim.track("drain", node.drain({ timeout: "2s" }));
  await sim.track("stop", node.stop());
  assert.deepEqual(timeouts, [2000, 30_000]);
});

const faults = { throws: () => assert.fail("no database"), hangs: never };

for (const [name, fault] of Object.entries(faults)) {
  const options = { ...once, failingHolders: ["mail", "program"] };

  scenario(`a stop names and skips each step that ${name}`, options, async (sim) => {
    let isDisposed = false;
    const node = await startOne(sim, (scope) => {
      holding(...stages.map((stage) => ({ stage, handOver: fault })))(scope);
      scope.contribute(stayHooks, fault);
      scope.own({ [Symbol.dispose]: () => void (isDisposed = true) });
    });
    node.value.beforeStop(faults.throws);
    await node.stop();
    const expected = [...stages, "stay"].map((it) => `mail ${it}`);
    assert.deepEqual(skipped(sim).sort(), [...expected, "program ingress"].sort());
    assert.ok(isDisposed);
  });
}

scenario(
  "a stop skips services whose drain fails",
  { ...once, failingHolders: ["services"] },
  async (sim) => {
    const node = await startOne(sim, holding());
    Object.defineProperty(node.value.get(services), "drain", { value: faults.throws });
    await node.stop();
    assert.deepEqual(skipped(sim), ["services services"]);
  },
);

scenario("a leader's callback can use its node when a stop ends its term", once, async (sim) => {
  const plugins = { raft: true };
  const a = await sim.node("a", simulatedNode({ plugins }));
  const node = a.value;
  node.serve(inbox, { ping() {} });
  let outcome = "not elected";
  node.elect("postmaster", async ({ signal }) => {
    outcome = "elected";
    await new Promise((resolve) => signal.addEventListener("abort", resolve));
    await sim.run(500);
    outcome = await node.client(inbox).ping().then(() => "ok", (error) => error.message);
  });
  await sim.until(() => outcome === "elected");
  await a.stop();
  assert.equal(outcome, "ok");
});
