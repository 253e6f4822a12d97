// Faults that were reported for similar systems, replayed against transactions that a shard decides,
// pipelined calls and the replication of differences.
import assert from "node:assert/strict";
import { z } from "zod";
import { peers } from "../../../core/contracts/peers.ts";
import { replicationLog } from "../../../core/contracts/replication_log.ts";
import { CallError, defineSession, type Node, type TransactionOptions } from "../../../mod.ts";
import { controlMethod } from "../../../plugins/data/shards/transactions/wire.ts";
import { type SimNode, simulatedNode, type Simulation } from "../../../simulation.ts";
import { extendedScenario, scenario } from "../harness.ts";
import { assertHeals } from "../liveness.ts";
import { holdControl, once, patient } from "./accounts.ts";
import { injectFaults, pending, startCluster, underLoad, untilFinished } from "./ledger.ts";

const often = { ...once, seeds: 10 };
const range = (length: number) => Array.from({ length }, (_, at) => at + 1);

/** A session that lists the ids of its changes, so that a lost or repeated one shows. */
const parts = {
  version: 1,
  shards: 3,
  state: z.object({ ids: z.array(z.int()), padding: z.string() }),
  methods: {
    /** Returns the new length. It refuses a negative id. */
    push: { input: z.int(), output: z.int() },
    /** Waits for the key's lock. */
    list: { input: z.void(), output: z.array(z.int()) },
    peek: { input: z.void(), output: z.array(z.int()), readOnly: true },
  },
} as const;
const order = defineSession("order", parts);
/** Its states are large enough to be replicated as differences. */
const stock = defineSession("stock", parts);

type Address = readonly [type: typeof order, key: string];

function hostType(node: Node, type: typeof order): void {
  node.host(type, {
    create: () => ({ ids: [], padding: type === stock ? "0123456789".repeat(500) : "" }),
    push(id, { state }) {
      if (id < 0) throw new CallError("conflict", `refused after ${state.ids.length}`);
      return state.ids.push(id);
    },
    list: (_, { state }) => state.ids,
    peek: (_, { state }) => state.ids,
  });
}

function hostTypes(node: Node): void {
  if (node.self.type === "sclerotia") { for (const type of [order, stock]) hostType(node, type); }
}

/** Adds a node as the only host of a type. */
function hostAlone(sim: Simulation, type: typeof order): Promise<SimNode<Node>> {
  const startNode = simulatedNode({ plugins: { static: { seeds: ["a:7000"] }, raft: true } });
  return sim.node("only", async (...args) => {
    const node = await startNode(...args);
    hostType(node, type);
    return node;
  });
}

/** Starts a cluster, and finds keys in four shards of two types. The first key's shard decides. */
async function start(sim: Simulation) {
  const nodes = await startCluster(sim, hostTypes);
  const [w, ...hosts] = nodes;
  await assertHeals(sim, nodes);
  const routes = (type: typeof order) => w.value.get(replicationLog).routes(type.name);
  for (const type of [order, stock]) await w.value.session(type, "ready").list(undefined, patient);
  const keys = [order, stock, order, stock].map((type, at): Address => {
    const names = range(50).map((it) => `key${at}-${it}`);
    return [type, names.find((it) => routes(type).shardOf(it) === at % 3)!];
  });
  const ownerOf = ([type, key]: Address) =>
    hosts.find((it) => it.name === routes(type).owner(routes(type).shardOf(key)!))!;
  /** Waits until nothing is left to recover, and checks the ids of every key. */
  const assertEverywhere = async (ids: readonly number[]) => {
    await assertHeals(sim, nodes);
    assert.deepEqual(await lists(hosts[0], keys), keys.map(() => ids));
  };
  return { nodes, w, hosts, keys, ownerOf, assertEverywhere };
}

function pushAll(
  { value }: SimNode<Node>,
  keys: readonly Address[],
  id: number,
  options: TransactionOptions = patient,
): Promise<void> {
  return value.transaction(async (tx) => {
    for (const [type, key] of keys) await tx.session(type, key).push(id);
  }, options);
}

function lists({ value }: SimNode<Node>, keys: readonly Address[]): Promise<number[][]> {
  return Promise.all(keys.map(([type, key]) => value.session(type, key).list(undefined, patient)));
}

/** Runs `action` before this node's next control call with a verb, and for a key if one is given. */
function before(node: SimNode<Node>, verb: string, action: () => unknown, key?: string): void {
  let isDone = false;
  node.value.use(async (call, next) => {
    const isMatch = call.side === "client" && call.method === controlMethod &&
      (call.input as string[])[0] === verb && (key ?? call.key) === call.key;
    if (isMatch && !isDone) {
      isDone = true;
      await action();
    }
    return await next();
  });
}

/** Records the requests of one node to another. Returns a function that sends them all again. */
function recordRequests(from: SimNode<Node>, to: SimNode<Node>, route: string) {
  const link = from.value.get(peers).link(to.name)!;
  const open = link.open.bind(link);
  const sent = [];
  link.open = (type, fields, body, ...rest) => {
    if (fields.route === route) sent.push([type, fields, body.slice(), false]);
    return open(type, fields, body, ...rest);
  };
  const ignore = () => {};
  const handlers = { response: ignore, failure: ignore, closed: ignore, item: ignore };
  return (count = Infinity) => {
    assert.ok(sent.length > 0);
    for (const request of sent.slice(0, count)) open(...request, handlers);
  };
}

// https://github.com/pingcap/tidb/pull/3420
scenario("an unconfirmed decision does not roll back the other shards", once, async (sim) => {
  const { w, keys, ownerOf, assertEverywhere } = await start(sim);
  before(w, "decide", () => sim.partitionOneWay([ownerOf(keys[0]).name], ["w"]));
  await assert.rejects(pushAll(w, keys, 1, { timeout: "2s" }), { code: "transaction_unknown" });
  sim.heal();
  await assertEverywhere([1]);
});

// https://github.com/pingcap/tidb/issues/21355
extendedScenario("a deciding shard that shuts down reports no false abort", once, async (sim) => {
  const { w, keys, ownerOf, assertEverywhere } = await start(sim);
  for (const id of range(5)) {
    const owner = ownerOf(keys[0]);
    let stopped;
    before(w, "decide", () => {
      stopped = sim.run(Math.max(0, id - 2)).then(() => owner.stop());
      return id === 1 && sim.run(5);
    });
    await pushAll(w, keys, id);
    await stopped.then(() => owner.start());
    await assertEverywhere(range(id));
  }
});

// https://github.com/pingcap/tidb/pull/20857
scenario("a signal during the commit does not report a commit as aborted", once, async (sim) => {
  const { w, keys, assertEverywhere } = await start(sim);
  const committed: number[] = [];
  for (const id of range(12)) {
    const controller = new AbortController();
    const abortSoon = () => void sim.run(id % 6 * 0.6).then(() => controller.abort());
    before(w, id <= 6 ? "prepare" : "decide", abortSoon);
    await pushAll(w, keys, id, { signal: controller.signal })
      .then(() => committed.push(id), ({ code }) => assert.equal(code, "aborted"));
    await sim.run(100);
  }
  assert.ok(committed.length >= 6 && committed.length < 12);
  await assertEverywhere(committed);
});

// https://github.com/pingcap/tidb/issues/43540
scenario("a stale first call does not hide a decision from recovery", once, async (sim) => {
  const { w, keys, ownerOf, assertEverywhere } = await start(sim);
  const repeat = recordRequests(w, ownerOf(keys[0]), "order/push");
  holdControl(w, (verb) => verb === "commit");
  await pushAll(w, keys, 1);
  repeat();
  await sim.run(100);
  await w.value.session(...keys[0]).list(undefined, { timeout: 100 });
  await assertEverywhere([1]);
});

// https://github.com/tikv/tikv/issues/1649
scenario("calls and prepares that arrive after the abort lock nothing", once, async (sim) => {
  const { w, keys, ownerOf, assertEverywhere } = await start(sim);
  const owner = ownerOf(keys[1]);
  const repeatCall = recordRequests(w, owner, "stock/push");
  const repeatControl = recordRequests(w, owner, `stock/${controlMethod}`);
  const controller = new AbortController();
  before(w, "prepare", () => sim.run(100).then(() => controller.abort()), keys[2][1]);
  await assert.rejects(pushAll(w, keys, 1, { signal: controller.signal }), { code: "aborted" });
  repeatCall();
  await sim.run(50);
  repeatControl(1);
  await sim.run(50);
  await pushAll(w, keys, 2, { timeout: 500 });
  await assertEverywhere([2]);
});

// https://github.com/tikv/tikv/issues/7364
scenario("a decision that comes after recovery's abort is refused", once, async (sim) => {
  const { w, hosts, keys, ownerOf, assertEverywhere } = await start(sim);
  const repeat = recordRequests(w, ownerOf(keys[0]), "order/push");
  before(w, "decide", async () => {
    // This waits for recovery, and then leaves later traces on the same keys.
    await pushAll(hosts[0], keys.toReversed(), 2);
    await sim.run(5000);
    assert.deepEqual(await pending(hosts[0]), []);
    repeat();
    await sim.run(100);
  });
  await pushAll(w, keys, 1);
  await assertEverywhere([2, 1]);
});

// https://github.com/cockroachdb/cockroach/issues/52566
for (const failsOver of [false, true]) {
  const where = failsOver ? "the next primary" : "its primary";
  scenario(`a decision that recovery has deleted is confirmed by ${where}`, once, async (sim) => {
    const { w, hosts, keys, ownerOf, assertEverywhere } = await start(sim);
    const owner = ownerOf(keys[0]);
    before(w, "decide", () => sim.partitionOneWay(hosts.map((it) => it.name), ["w"]));
    const result = pushAll(w, keys, 1);
    await sim.run(20_000);
    assert.deepEqual([await lists(owner, keys), await pending(owner)], [keys.map(() => [1]), []]);
    if (failsOver) await sim.restart(owner.name);
    sim.reset("w", owner.name);
    sim.heal();
    await result;
    await assertEverywhere([1]);
  });
}

// https://github.com/cockroachdb/cockroach/issues/2062
extendedScenario("a decision is kept while one shard has not applied it", once, async (sim) => {
  const { w, hosts, keys } = await start(sim);
  const remote = defineSession("remote", parts);
  const only = await hostAlone(sim, remote);
  const all = [...keys, [remote, "key"] as const];
  await lists(w, all);
  before(w, "decide", () => only.crash());
  await pushAll(w, all, 1);
  await sim.run(60_000);
  for (const host of hosts) await sim.restart(host.name).then(() => sim.run(10_000));
  assert.deepEqual(await lists(w, keys), keys.map(() => [1]));
  await only.start();
  assert.deepEqual(await lists(w, all), all.map(() => [1]));
  await untilFinished(sim, w);
});

// https://github.com/yugabyte/yugabyte-db/issues/267
extendedScenario(
  "a reader sees a commit on every shard once it has seen it on one",
  once,
  async (sim) => {
    const { w, hosts, keys } = await start(sim);
    let isDone = false;
    const readers = hosts.map(async ({ value }) => {
      for (let seen = 0; !isDone; await sim.run(sim.random.below(60))) {
        const { length } = await value.session(...sim.random.pick(keys)).peek(undefined, patient);
        assert.ok(length >= seen, `${length} changes after ${seen}`);
        seen = length;
      }
    });
    const write = async () => {
      for (const id of range(12)) {
        // From 2 s on, recovery races with the coordinator to apply and delete the decision.
        const delayMs = id % 2 === 0 ? 2000 + sim.random.below(2000) : sim.random.below(200);
        before(w, "commit", () => sim.run(delayMs), sim.random.pick(keys.slice(1))[1]);
        await pushAll(w, keys, id);
      }
      isDone = true;
    };
    await Promise.all([write(), ...readers]);
    assert.deepEqual(await lists(w, keys), keys.map(() => range(12)));
  },
);

// https://github.com/dotnet/orleans/issues/8589
for (const [verb, ids] of [["decide", [2]], ["commit", [1, 2]]] as const) {
  extendedScenario(
    `all nodes restart before the ${verb}, and the keys are usable`,
    once,
    async (sim) => {
      const { nodes, w, keys, assertEverywhere } = await start(sim);
      let isReached = false;
      holdControl(w, (it) => isReached ||= it === verb);
      pushAll(w, keys, 1).catch(() => {});
      await sim.until(() => isReached);
      for (const node of nodes) node.crash();
      await Promise.all(nodes.map((it) => it.start()));
      await pushAll(w, keys.toReversed(), 2);
      await assertEverywhere(ids);
    },
  );
}

// https://github.com/dotnet/orleans/issues/10167
extendedScenario(
  "transactions over several shards stay atomic through faults",
  often,
  async (sim) => {
    const { nodes, w, keys } = await start(sim);
    const runs: { id: number; own: Address[]; outcome?: string }[] = [];
    const run = async (node: SimNode<Node>) => {
      const id = runs.length + 1;
      const first = sim.random.below(4);
      const indexes = range(3 + sim.random.below(2)).map((it) => (first + it) % 4);
      const own = indexes.map((at): Address => [keys[at][0], `${keys[at][1]}/${id % 7}`]);
      const entry: (typeof runs)[number] = { id, own };
      runs.push(entry);
      entry.outcome = await pushAll(node, own, id, { timeout: "3s" })
        .then(() => "committed", ({ code }) => code);
    };
    await underLoad(sim, nodes, run, () => injectFaults(sim, nodes, 5));
    await assertHeals(sim, nodes);
    const all = [...new Map(runs.flatMap((it) => it.own).map((it) => [it[1], it])).values()];
    const found = (await lists(w, all)).flat();
    for (const { id, own, outcome = "transaction_unknown" } of runs) {
      const count = found.filter((it) => it === id).length;
      const allowed = { committed: [own.length], transaction_unknown: [0, own.length] }[outcome];
      assert.ok((allowed ?? [0]).includes(count), `${id} is ${outcome}, and in ${count} keys`);
    }
    assert.ok(runs.some((it) => it.outcome === "committed"));
  },
);

// https://github.com/confluentinc/librdkafka/issues/4953
extendedScenario(
  "one shard's failover repeats no pipelined call to any shard",
  often,
  async (sim) => {
    const { w, hosts, keys, ownerOf, assertEverywhere } = await start(sim);
    for (const { name } of hosts) sim.link("w", name, { delay: { kind: "constant", ms: 10 } });
    const ids = range(120).map((it) => it % 5 === 0 ? -it : it);
    const outcomes = Promise.all(
      keys.map(([type, key]) =>
        Promise.all(
          ids.map((id) =>
            w.value.session(type, key).push(id, patient).catch(({ message }) =>
              message.split(": ").pop()
            )
          ),
        )
      ),
    );
    await sim.run(10 + sim.random.below(60));
    const owner = ownerOf(sim.random.pick(keys));
    owner.crash({ connections: sim.random.pick(["reset", "silent"]) });
    let length = 0;
    const expected = ids.map((id) => id < 0 ? `refused after ${length}` : ++length);
    assert.deepEqual(await outcomes, keys.map(() => expected));
    await owner.start();
    await assertEverywhere(ids.filter((it) => it > 0));
  },
);

// https://github.com/apache/kafka/pull/3743
extendedScenario(
  "calls behind one that has failed for good keep their order",
  often,
  async (sim) => {
    const { w, hosts, keys, keys: [address] } = await start(sim);
    for (const { name } of hosts) sim.link("w", name, { delay: { kind: "constant", ms: 10 } });
    // A prepared transaction holds the key, so that the calls with a short timeout fail.
    before(w, "commit", () => sim.run(300), address[1]);
    await pushAll(w, keys.toReversed(), 0);
    const isHasty = (id: number) => id % 4 === 1;
    const results = await Promise.allSettled(
      range(60).map((id) => {
        const timeout = isHasty(id) ? 20 + sim.random.below(800) : 60_000;
        return w.value.session(...address).push(id, { timeout });
      }),
    );
    const [ids] = await lists(w, [address]);
    assert.deepEqual(ids, [...new Set(ids)].sort((a, b) => a - b));
    for (const [at, result] of results.entries()) {
      if (result.status === "fulfilled") assert.equal(ids[result.value - 1], at + 1);
      else assert.ok(isHasty(at + 1) && (result.reason.mayHaveRun || !ids.includes(at + 1)));
    }
    assert.ok(results.some((it) => it.status === "rejected"));
  },
);

// https://github.com/redis/redis/issues/4407
extendedScenario(
  "a former primary applies no difference to a state that diverged",
  once,
  async (sim) => {
    const { nodes, w, hosts, keys: [, address], ownerOf } = await start(sim);
    const push = ({ value }: SimNode<Node>, id: number) =>
      value.session(...address).push(id, patient);
    await push(w, 1);
    const old = ownerOf(address);
    sim.partition([old.name], nodes.filter((it) => it !== old).map((it) => it.name));
    for (const id of range(3)) push(old, 100 + id).catch(() => {});
    await sim.run(100);
    old.crash({ loseUnsynced: false });
    for (const id of range(10).slice(1)) await push(w, id);
    sim.heal();
    await old.start();
    await assertHeals(sim, nodes);
    await push(w, 11);
    // Each host is read as the primary, or leaves the shard to another one.
    const readers = new Set<SimNode<Node>>();
    for (const host of [...hosts, ...hosts]) {
      host.crash();
      assert.deepEqual(await lists(w, [address]), [range(11)]);
      readers.add(ownerOf(address));
      await host.start().then(() => assertHeals(sim, nodes));
    }
    assert.ok(readers.has(old));
    assert.ok(!sim.logs.some((it) => /lacks the state/.test(JSON.stringify(it))));
  },
);

// Further faults of the same kinds.

scenario("a shard whose only call was refused does not hold up recovery", once, async (sim) => {
  const { w, hosts, keys } = await start(sim);
  holdControl(w, (verb) => verb === "commit");
  await w.value.transaction(async (tx) => {
    await tx.session(...keys[0]).push(1);
    await tx.session(...keys[1]).push("invalid" as never).catch(() => {});
  });
  w.crash();
  await sim.run(5000);
  await assertHeals(sim, hosts, { limitMs: 60_000 });
});

for (const verb of ["prepare", "commit"]) {
  scenario(`client middleware with a fallback cannot hide a failed ${verb}`, once, async (sim) => {
    const { nodes, w, keys, ownerOf } = await start(sim);
    w.value.use(async (_call, next) => {
      try {
        return await next();
      } catch {
        return undefined;
      }
    });
    let fails = 1;
    ownerOf(keys[1]).value.use((call, next) => {
      if (
        call.method === controlMethod && call.input[0] === verb && call.key === keys[1][1] &&
        fails-- > 0
      ) {
        throw new CallError("overloaded", "busy");
      }
      return next();
    });
    const result = pushAll(w, keys, 1);
    await (verb === "commit" ? result : assert.rejects(result, /replaced the answer/));
    await assertHeals(sim, nodes);
    const found = await lists(w, keys);
    assert.deepEqual(found, keys.map(() => verb === "commit" ? [1] : []));
  });
}

extendedScenario("no doubt while the coordinator leads the deciding shard", once, async (sim) => {
  const { w, keys, ownerOf } = await start(sim);
  const owner = ownerOf(keys[0]);
  const other = keys.find((it) => ownerOf(it) !== owner)!;
  const remote = defineSession("remote", parts);
  await hostAlone(sim, remote);
  const all = [keys[0], other, [remote, "key"] as const];
  await lists(owner, all);
  await sim.run(2000);
  before(owner, "prepare", () => sim.run(50_000), "key");
  const result = pushAll(owner, all, 1, { timeout: "120s" });
  await sim.run(45_000);
  assert.deepEqual((await pending(w)).filter((it) => it.state === "in doubt"), []);
  await result;
  assert.deepEqual(await lists(w, all), [[1], [1], [1]]);
});
