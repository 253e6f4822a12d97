// The node reports and retries the failures of users' plugins, and does not wait for them for ever.
import assert from "node:assert/strict";
import { z } from "zod";
import { providePlugin } from "../../../core/kernel/plugin.ts";
import { definePlugin, discovery, sporeExchange, untilAborted } from "../../../core/mod.ts";
import { resolveEntries } from "../../../core/node/configurator.ts";
import { catalog } from "../../../plugins/catalog/mod.ts";
import { simulatedNode } from "../../../simulation.ts";
import { kernelNode } from "../../../simulator/node.ts";
import { scenario } from "../harness.ts";

const once = { seeds: 1, runs: 1, maxVirtualMs: 7_200_000 } as const;
const never = () => new Promise<never>(() => {});
const nodes = [{ id: "b", addresses: ["10.9.9.9:7000"] }];

/** Starts a node with the plugin "mine". */
async function start(sim, provides, members) {
  const logged: string[] = [];
  const mine = definePlugin({
    name: "mine",
    summary: "Fails as the test says.",
    provides,
    needs: {},
    config: z.strictObject({}),
    setup({ id, host }) {
      const { warn } = host.log;
      host.log.warn = (message, fields) => {
        logged.push(`${message} ${JSON.stringify(fields)}`);
        warn.call(host.log, message, fields);
      };
      return { id, ...members };
    },
  });
  const { value: node } = await sim.node("a", simulatedNode({ plugins: { mine } }));
  const problem = () => node.health().reports.mine.reason ?? "";
  const provided = () => {
    let found;
    node.with(provides, (it) => {
      if (it.id === "mine") found = it;
      return new DisposableStack();
    });
    return found;
  };
  return { node, problem, logged, provided };
}

function startSource(sim, overrides) {
  return start(sim, discovery, {
    discover: () => Promise.resolve([]),
    async *watch(signal) {
      yield [];
      await untilAborted(signal);
    },
    register: () => Promise.resolve(new AsyncDisposableStack()),
    ...overrides,
  });
}

const brokenWatches = {
  "throws": [() => Promise.reject(new Error("out of order")), /out of order/],
  "ends early": [() => Promise.resolve([]), /ended before its signal aborted/],
  "yields no list": [() => Promise.resolve([{}]), /must yield arrays/],
} as const;

for (const [fault, [lists, reason]] of Object.entries(brokenWatches)) {
  scenario(`a watch that ${fault} is reported and retried with backoff`, once, async (sim) => {
    let isBroken = true;
    let watches = 0;
    const { problem, logged } = await startSource(sim, {
      async *watch(signal) {
        watches++;
        if (isBroken) return yield* await lists();
        yield [];
        await untilAborted(signal);
      },
    });
    await sim.run(300_000);
    assert.match(problem(), reason);
    assert.match(logged.join(), reason);
    assert.ok(watches > 10 && watches < 50, `${watches} watches`);
    isBroken = false;
    await sim.until(() => problem() === "");
  });
}

scenario("the last list stays while its source fails", once, async (sim) => {
  let watches = 0;
  const { problem, provided } = await startSource(sim, {
    async *watch() {
      if (watches++ === 0) yield [...nodes, { id: "malformed" }];
      throw new Error("out of order");
    },
  });
  await sim.run(60_000);
  assert.match(problem(), /using its last known nodes: out of order/);
  const lists = provided().watch(new AbortController().signal);
  assert.deepEqual((await lists.next()).value, nodes);
});

scenario("a registration that fails or is lost is made again", once, async (sim) => {
  let isBroken = true;
  const held = new Set<AbortController>();
  const { node, problem } = await startSource(sim, {
    register() {
      if (isBroken) throw new Error("read-only");
      const lost = new AbortController();
      held.add(lost);
      return Promise.resolve({ lost: lost.signal, [Symbol.asyncDispose]: () => held.delete(lost) });
    },
  });
  await sim.until(() => /not been registered.*read-only/.test(problem()));
  isBroken = false;
  await sim.until(() => problem() === "");
  const [first] = held;
  first.abort(new Error("the lease expired"));
  await sim.until(() => /the lease expired/.test(problem()));
  await sim.until(() => problem() === "");
  assert.deepEqual([held.size, held.has(first)], [1, false]);
  await node.stop();
  assert.equal(held.size, 0);
});

scenario("a failed discover is reported until a retry succeeds", once, async (sim) => {
  let isBroken = true;
  const { problem, provided } = await startSource(sim, {
    discover: () => isBroken ? Promise.reject(new Error("out of order")) : Promise.resolve([]),
  });
  await assert.rejects(provided().discover(new AbortController().signal), /out of order/);
  await sim.run(60_000);
  assert.match(problem(), /cannot list the nodes.*out of order/);
  isBroken = false;
  await sim.until(() => problem() === "");
});

const hangs = [
  ["watch", "watch", { watch: () => ({ [Symbol.asyncIterator]: () => ({ next: never }) }) }],
  ["register", "register", { register: never }],
  ["deregistration", "register", {
    register: () => Promise.resolve({ [Symbol.asyncDispose]: never }),
  }],
] as const;

for (const [what, method, overrides] of hangs) {
  scenario(`a ${what} that hangs is named, and hardly delays a stop`, once, async (sim) => {
    const { node, problem, logged } = await startSource(sim, overrides);
    await sim.run(40_000);
    assert.match(problem(), what === method ? /has not answered/ : /^$/);
    let hasStopped = false;
    const stopping = node.stop().then(() => hasStopped = true);
    await sim.run(10_000);
    assert.ok(hasStopped);
    await stopping;
    assert.match(logged.join(), new RegExp(`not ended its work.*"mine","method":"${method}"`));
  });
}

for (const sessionIntervalMs of [undefined, 1000]) {
  const whose = sessionIntervalMs === undefined ? "requested" : "background";
  scenario(`a failed ${whose} spore session is reported and retried`, once, async (sim) => {
    let isBroken = true;
    const { problem, provided } = await start(sim, sporeExchange, {
      tier: "latent",
      sessionIntervalMs,
      exchange: () => isBroken ? Promise.reject(new Error("out of order")) : Promise.resolve({}),
    });
    if (whose === "requested") {
      await assert.rejects(provided().exchange(new AbortController().signal), /out of order/);
    }
    await sim.run(60_000);
    assert.match(problem(), /cannot exchange spores.*out of order/);
    isBroken = false;
    await sim.until(() => problem() === "");
  });
}

scenario("a kernel without a supervisor watches a failed source again", once, async (sim) => {
  let watches = 0;
  const mine = providePlugin("mine", discovery, {
    id: "mine",
    discover: () => Promise.resolve([]),
    async *watch(signal) {
      if (++watches === 1) throw new Error("out of order");
      yield nodes;
      await untilAborted(signal);
    },
    register: () => Promise.resolve(new AsyncDisposableStack()),
  });
  const config = {
    defaults: false,
    node: { id: "a", cluster: "simulated", type: "sclerotia", bindAddress: "0.0.0.0:7000" },
    plugins: { identity: { insecure: true, folder: false }, mine },
  };
  const entries = await resolveEntries(catalog, config, "/");
  const { value: node } = await sim.node("a", kernelNode(entries));
  await sim.run(60_000);
  assert.equal(watches, 2);
  await node.stop();
});
