// Coordination beside nodes that mean harm, and programs that use it at the worst moment.
import assert from "node:assert/strict";
import { queryObjects, setFlagsFromString } from "node:v8";
import { runInNewContext } from "node:vm";
import { packTransaction } from "@mycnet/protocols/coordination";
import { z } from "zod";
import { defineService, type Node } from "../../../mod.ts";
import { simulatedNode, type Simulation } from "../../../simulation.ts";
import { coordination } from "../../../core/contracts/coordination.ts";
import { coordinationService } from "../../../plugins/cluster/coordination/raft/service.ts";
import { extendedScenario, scenario } from "../harness.ts";
import { restartPlugins } from "../../harness/reload.ts";

const once = { seeds: 1, maxVirtualMs: 3_600_000 };

/** The full node `a`, which decides alone. */
async function founder(sim: Simulation, more = {}) {
  const plugins = { file: {}, raft: { bootstrap: true }, ...more };
  const node = await sim.node("a", simulatedNode({ plugins }));
  await node.value.get(coordination).lease();
  return node;
}

/** A node that asks `a`. */
async function client(sim: Simulation, name: string, type: "hyphae" | "rhizomorph" = "rhizomorph") {
  const plugins = { static: { seeds: ["a:7000"] }, raft: {} };
  return await sim.node(name, simulatedNode({ node: { type }, plugins }));
}

/** Promises that nobody can collect. */
const promises = () => queryObjects(Promise, { format: "count" });

const desk = defineService("desk", {
  version: 1,
  methods: {
    work: { input: z.void(), output: z.void() },
    ping: { input: z.void(), output: z.void() },
  },
});

/** Runs something in a handler that goes on after its caller has given up. */
async function inHandler(node: Node, work: () => unknown) {
  node.serve(desk, {
    async work() {
      await work();
      await new Promise(() => {});
    },
    ping() {},
  });
  const calling = node.client(desk).work(undefined, { timeout: "1s" });
  await assert.rejects(calling, { code: "deadline_exceeded" });
}

scenario("a semi-node that poses as the group hands out no lock", once, async (sim) => {
  const a = await founder(sim);
  const { value: forger } = await client(sim, "forger");
  const names = Object.keys(coordinationService.methods);
  forger.serve(coordinationService, {
    ...Object.fromEntries(names.map((it) => [it, () => true])),
    open: () => 1,
    commit: () => [{ held: true, revision: 1 }],
  } as never);
  await a.value.lock("safe");
  const { value: victim } = await client(sim, "victim");
  await victim.cluster.join(["forger:7000"]);
  using _cut = sim.partition(["victim"], ["a"]);
  await sim.run(5000);
  await assert.rejects(victim.lock("safe", { wait: 0 }), { code: "no_quorum" });
});

scenario("whom the policy does not name takes no part in agreement", once, async (sim) => {
  const callers = { "mycnet.coordination": [{ types: ["sclerotia", "rhizomorph"] }] };
  await founder(sim, { policy: { callers } });
  const { value } = await client(sim, "guest", "hyphae");
  await assert.rejects(value.lock("x"), { code: "permission_denied" });
  await assert.rejects(value.store("s", z.int()).get("x"), { code: "permission_denied" });
});

scenario("a client leaves nothing behind that holds a lock for long", once, async (sim) => {
  const a = await founder(sim);
  const thief = await client(sim, "thief", "hyphae");
  const raw = thief.value.client(coordinationService);
  for (const [ttlMs, bound] of [[10_000, false], [3_600_000, true]] as const) {
    const then = [{ table: "lock/safe", key: `${ttlMs}`, value: new Uint8Array(1), bound }];
    await raw.open({ ttlMs })
      .then((session) =>
        raw.commit({ session, answered: 1, commits: [[1, packTransaction({ then })]] })
      )
      .catch((error) => assert.equal(error.code, "invalid_argument"));
  }
  thief.crash();
  assert.ok((await a.value.lock("safe", { wait: "70s" })).held);
});

extendedScenario(
  "a watch outlives the end of more records than fit a message",
  once,
  async (sim) => {
    const a = await founder(sim);
    const hoarder = await client(sim, "hoarder", "hyphae");
    const { value: watcher } = await client(sim, "watcher");
    const table = "€".repeat(256);
    for (let i = 0; i < 45; i++) {
      const then = Array.from({ length: 256 }, (_, j) => (
        { table, key: `${i}.${j}`.padEnd(256, "€"), value: new Uint8Array(), bound: true }
      ));
      await hoarder.value.get(coordination).commit({ then });
    }
    let views = 0;
    for await (const news of watcher.get(coordination).watch(table, new AbortController().signal)) {
      if (views++ === 0) hoarder.crash();
      else if (news.entries.every((it) => it.value === undefined)) break;
    }
    assert.deepEqual((await a.value.get(coordination).read(table)).entries, []);
  },
);

scenario("a handler that waits for a lock gets it after its caller has gone", once, async (sim) => {
  const a = await founder(sim);
  const { value: node } = await client(sim, "b");
  const first = await a.value.lock("x");
  await inHandler(node, async () => await (await node.lock("x")).release());
  await sim.run(1000);
  await first.release();
  assert.ok((await a.value.lock("x", { wait: "20s" })).held);
});

scenario("watches, elections and jobs outlive the call that began them", once, async (sim) => {
  const a = await founder(sim);
  const { value: node } = await client(sim, "b");
  const seen = new Set<string>();
  const ping = (who: string) => async () => {
    await node.client(desk).ping();
    seen.add(who);
  };
  await inHandler(node, async () => {
    node.elect("chief", ping("election"));
    node.cron("often", "* * * * * *", {}, ping("job"));
    for await (const _ of node.store("s", z.int()).watch("x")) seen.add("watch");
  });
  await sim.run(1000);
  seen.clear();
  await a.value.store("s", z.int()).set("x", 1);
  await sim.run(5000);
  assert.deepEqual([...seen].sort(), ["election", "job", "watch"]);
});

scenario("a watch goes on over a reload of its node, and ends with the node", once, async (sim) => {
  const a = await founder(sim);
  const b = await client(sim, "b");
  const seen: unknown[] = [];
  void (async () => {
    for await (const it of b.value.store("s", z.int()).watch("x")) seen.push(it.value);
    seen.push("end");
  })();
  await sim.run(1000);
  await restartPlugins(b.value);
  await a.value.store("s", z.int()).set("x", 1);
  await sim.run(5000);
  await b.stop();
  await sim.run(1000);
  assert.deepEqual(seen, [undefined, 1, "end"]);
});

scenario(
  "a node that stops holds no lock by the time that the next one does",
  once,
  async (sim) => {
    const a = await founder(sim);
    const b = await client(sim, "b");
    const lock = await b.value.lock("x");
    const wasHeld = a.value.lock("x").then(() => lock.held);
    using _cut = sim.partitionOneWay(["a"], ["b"]);
    await b.stop();
    assert.equal(await wasHeld, false);
  },
);

extendedScenario(
  "writes that fail while no session can be opened are not kept",
  once,
  async (sim) => {
    const { value: node } = await client(sim, "b");
    const errors: WeakRef<Error>[] = [];
    for (let i = 0; i < 20; i++) {
      node.store("s", z.int()).set("x", 1).catch((error) => void errors.push(new WeakRef(error)));
    }
    await sim.run(20_000);
    assert.equal(errors.length, 20);
    setFlagsFromString("--expose-gc");
    runInNewContext("gc")();
    assert.ok(errors.filter((it) => it.deref()).length < 10);
  },
);

scenario("the runtime's own tables are written by those who keep them", once, async (sim) => {
  await founder(sim);
  const tables = ["spores", "election/spores.seed", "memory", "recovery", "election/mine"];
  const no = "permission_denied";
  for (const type of ["hyphae", "rhizomorph"] as const) {
    const engine = (await client(sim, type, type)).value.get(coordination);
    for (const branch of ["then", "else"]) {
      const outcomes = tables.map((table) =>
        engine.commit({ then: [], [branch]: [{ table, key: "x" }] })
          .then((it) => it.held, (error) => error.code)
      );
      assert.deepEqual(await Promise.all(outcomes), [no, no, no, no, true]);
    }
  }
});

scenario("who begins many lists and reads none has a share, and no more", once, async (sim) => {
  const a = await founder(sim);
  const [table, value] = ["large", new Uint8Array(256 * 1024)];
  const engine = a.value.get(coordination);
  for (let i = 0; i < 32; i++) await engine.commit({ then: [{ table, key: `${i}`, value }] });
  const raw = (await client(sim, "slow", "hyphae")).value.client(coordinationService);
  const begin = (signal?: AbortSignal) =>
    raw.list({ table }, { signal })[Symbol.asyncIterator]().next();
  const over = new AbortController();
  await assert.rejects(async () => {
    for (let i = 0; i < 40; i++) await begin(over.signal);
  }, { code: "overloaded" });
  assert.equal((await engine.read(table)).entries.length, 32);
  over.abort();
  await sim.run(1000);
  await begin();
});

/** A cron run has the drain timeout before its signal aborts. Both then have 5 s. */
const endlessWork = [
  ["a cron job", 10, (node, run) => node.cron("often", "* * * * * *", run)],
  ["a leader's callback", 5, (node, run) => node.elect("chief", run)],
] as const;

for (const [what, seconds, start] of endlessWork) {
  scenario(`${what} that never ends holds up a stop for ${seconds} s`, once, async (sim) => {
    const { value: node } = await founder(sim);
    let hasBegun = false;
    let isStopped = false;
    start(node, () => new Promise(() => hasBegun = true));
    await sim.until(() => hasBegun, 5000);
    node.stop().then(() => isStopped = true, () => {});
    await sim.run(1000 * seconds - 500);
    assert.ok(!isStopped);
    await sim.until(() => isStopped, 3000);
  });
}

scenario("without a majority a lock is waited for no longer than asked", once, async (sim) => {
  const { value: node } = await client(sim, "b");
  let code: unknown;
  node.lock("x", { wait: "3s" }).catch((error) => code = error.code);
  await sim.run(3100);
  assert.equal(code, "no_quorum");
});

scenario("a caller is told that its handler found no lock or no majority", once, async (sim) => {
  const a = await founder(sim);
  const { value: node } = await client(sim, "b");
  await a.value.lock("secret");
  node.serve(desk, { work: async () => void await node.lock("secret", { wait: 0 }), ping() {} });
  const work = () => node.client(desk).work(undefined, { timeout: "30s" });
  await assert.rejects(work(), { code: "lock_held", mayHaveRun: true, message: /^(?!.*secret)/ });
  a.crash();
  await sim.run(11_000);
  await assert.rejects(work(), { code: "no_quorum", mayHaveRun: true });
});

// Counting what is on the heap takes seconds: `deno test -A <this file> -- --heap`.
if (Deno.args.includes("--heap")) {
  scenario("those who watch a quiet table cost no more as time passes", once, async (sim) => {
    const { value: node } = await founder(sim);
    for (let i = 0; i < 20; i++) {
      void Array.fromAsync(node.store("s", z.int()).watchAll());
      await sim.run(100);
    }
    const before = promises();
    await sim.run(300_000);
    const grown = promises() - before;
    assert.ok(grown < 200, `${grown} promises more`);
  });
}
