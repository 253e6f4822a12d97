/** Transactions that have only sessions, whose decision one of their shards holds. */
import assert from "node:assert/strict";
import { coordination } from "../../../core/contracts/coordination.ts";
import { peers } from "../../../core/contracts/peers.ts";
import { replicationLog } from "../../../core/contracts/replication_log.ts";
import { transactions } from "../../../core/contracts/transactions.ts";
import type { Node } from "../../../mod.ts";
import { type SimNode, simulatedNode, type Simulation } from "../../../simulation.ts";
import { extendedScenario, scenario } from "../harness.ts";
import {
  account,
  accountHandlers,
  balances,
  holdControl,
  once,
  patient,
  start,
  transfer,
  untilPlaced,
} from "./accounts.ts";
import { coordinationState, pending, untilFinished } from "./ledger.ts";

const wallet = { ...account, name: "wallet" };

/** Adds a node that is no voter, as the only host of wallets. */
function hostWallets(sim: Simulation): Promise<SimNode<Node>> {
  const startNode = simulatedNode({ plugins: { static: { seeds: ["a:7000"] }, raft: true } });
  return sim.node("only", async (host, context) => {
    const node = await startNode(host, context);
    node.host(wallet, accountHandlers(node));
    return node;
  });
}

/** Records the verbs of a node's control calls. */
function recordVerbs(node: SimNode<Node>): string[] {
  const verbs: string[] = [];
  holdControl(node, (verb) => (verbs.push(verb), false));
  return verbs;
}

/** Counts the entries of all shards, and the writes of the coordination store. */
async function writes(nodes: readonly SimNode<Node>[]): Promise<number[]> {
  const logs = await Promise.all(nodes.map((it) => it.value.get(replicationLog).status()));
  const entries = logs.flatMap(([it]) => it.shards).reduce((n, it) => n + (it.committed ?? 0), 0);
  const { revision } = await nodes[0].value.get(coordination).read("mycnet.transactions");
  return [entries, revision];
}

function recoveries(nodes: readonly SimNode<Node>[]): number {
  return nodes.reduce((n, it) => n + it.value.metrics().failover.transaction_recoveries, 0);
}

/** Runs a transfer whose coordinator crashes before it sends a call with this verb. */
async function crashBefore(sim: Simulation, node: SimNode<Node>, keys: string[], verb: string) {
  let isReached = false;
  holdControl(node, (it) => isReached ||= it === verb);
  transfer(node, keys, patient).catch(() => {});
  await sim.until(() => isReached);
  node.crash({ connections: "reset" });
}

scenario("one shard takes one entry, two take four, and Raft takes none", once, async (sim) => {
  const { nodes, nodes: [w], keys, keys: [x] } = await start(sim);
  const cost = async (run: () => Promise<unknown>) => {
    const before = await writes(nodes);
    await run().then(() => sim.run(5000));
    return (await writes(nodes)).map((it, at) => it - before[at]);
  };
  await cost(() => transfer(w, keys));
  const verbs = recordVerbs(w);
  const add = (amount) => () => w.value.transaction((tx) => tx.session(account, x).add(amount));
  assert.deepEqual(await cost(add(1)), [1, 0]);
  assert.deepEqual(await cost(add(0)), [0, 0]);
  assert.deepEqual(await cost(() => transfer(w, keys)), [4, 0]);
  assert.deepEqual(verbs, ["decide", "decide", "prepare", "decide", "commit", "forget"]);
  assert.equal(recoveries(nodes), 0);
});

extendedScenario("transactions go on without a Raft quorum", once, async (sim) => {
  const { nodes: [w, ...voters], keys: [x, y] } = await start(sim);
  await hostWallets(sim);
  const run = () =>
    w.value.transaction(async (
      tx,
    ) => [await tx.session(wallet, x).add(-1), await tx.session(wallet, y).add(1)]);
  await run();
  for (const voter of voters) voter.crash();
  await sim.run(20_000);
  assert.deepEqual([await run(), await run()], [[-2, 2], [-3, 3]]);
});

extendedScenario("a decision whose answer is lost takes effect once", once, async (sim) => {
  const { nodes: [w], keys, keys: [x], ownerOf } = await start(sim);
  let fail = () => {};
  holdControl(w, (verb) => (verb === "decide" && fail(), false));
  let total = 0;
  for (let afterMs = 0; afterMs < 5; afterMs += 0.7) {
    for (const crashes of [false, true]) {
      const owner = ownerOf(x);
      fail = () => {
        fail = () => {};
        void sim.run(afterMs).then(() => crashes ? owner.crash() : sim.reset("w", owner.name));
      };
      await transfer(w, keys, patient);
      await sim.run(1000);
      assert.deepEqual(await balances(w, keys), [-++total, total]);
      if (crashes) await owner.start().then(() => untilPlaced(sim, w));
    }
  }
});

scenario("an error of middleware does not abort a decided transaction", once, async (sim) => {
  const { nodes: [w, a], keys } = await start(sim);
  let when = "before";
  w.value.use(async (call, next) => {
    if ((call.input as unknown[])[0] !== "decide") return await next();
    if (when === "after") await next();
    throw new Error("the audit log is down");
  });
  await assert.rejects(transfer(w, keys), { code: "internal", message: /audit log/ });
  assert.deepEqual(await balances(a, keys), [0, 0]);
  when = "after";
  await assert.rejects(transfer(w, keys), { code: "transaction_unknown", message: /audit log/ });
  assert.deepEqual(await balances(a, keys), [-1, 1]);
  await untilFinished(sim, a);
});

scenario("a late duplicate does not bring back a lock in a later term", once, async (sim) => {
  const { nodes: [w], keys: [x], ownerOf } = await start(sim);
  const first = ownerOf(x);
  const link = w.value.get(peers).link(first.name)!;
  const open = link.open.bind(link);
  let sent;
  link.open = (type, fields, body, ...rest) => {
    if (fields.route === "account/add") sent ??= [type, fields, body.slice(), false];
    return open(type, fields, body, ...rest);
  };
  const moved = Promise.withResolvers<void>();
  const changed = moved.promise.then(() => w.value.session(account, x).add(5, patient));
  const seen = await w.value.transaction(async (tx) => {
    const balance = await tx.session(account, x).add(1);
    if (tx.attempt > 1) return balance;
    await first.stop();
    moved.resolve();
    await changed;
    const ignore = () => {};
    const handlers = { response: ignore, failure: ignore, closed: ignore, item: ignore };
    w.value.get(peers).link(ownerOf(x).name)!.open(...sent, handlers);
    await sim.run(100);
    return balance;
  }, patient);
  assert.equal(seen, 6);
});

scenario("an error that a deposed primary has caused is not reported", once, async (sim) => {
  const { nodes: [w, ...hosts], keys: [x], ownerOf } = await start(sim);
  await w.value.transaction((tx) => tx.session(account, x).add(0));
  const old = ownerOf(x);
  const others = hosts.filter((it) => it !== old);
  sim.partition(["w", old.name], others.map((it) => it.name));
  await others[0].value.session(account, x).add(5, patient);
  const result = w.value.transaction(async (tx) => {
    assert.equal(await tx.session(account, x).add(0), 5);
  }, patient);
  await Promise.all([result, sim.run(5000).then(() => sim.heal())]);
});

scenario("a first call follows its shard without another attempt", once, async (sim) => {
  const { nodes: [w], keys, keys: [x], ownerOf } = await start(sim);
  ownerOf(x).crash({ connections: "silent" });
  await transfer(w, keys, { ...patient, attempts: 1 });
  assert.deepEqual(await balances(w, keys), [-1, 1]);
});

for (const [verb, total] of [["decide", 0], ["commit", 1]] as const) {
  scenario(`keys are free soon after a crash before the ${verb}`, once, async (sim) => {
    const { nodes: [w, ...hosts], keys } = await start(sim);
    await crashBefore(sim, w, keys, verb);
    const since = sim.now;
    assert.deepEqual(await balances(hosts[0], keys), [0 - total, total]);
    assert.ok(sim.now - since < 500, `${sim.now - since} ms`);
    await untilFinished(sim, hosts[0]);
    assert.equal(recoveries(hosts), 1);
  });

  scenario(`a restore of Raft leaves no doubt, before the ${verb}`, once, async (sim) => {
    const { nodes: [w, a], keys } = await start(sim);
    const backup = await coordinationState(a);
    await crashBefore(sim, w, keys, verb);
    while ((await pending(a)).length === 0) await sim.run(1);
    await coordinationState(a, backup);
    assert.deepEqual(await balances(a, keys), [0 - total, total]);
    await untilFinished(sim, a);
  });
}

scenario("a slow commit is waited for, and listed", once, async (sim) => {
  const { nodes: [w, a], keys } = await start(sim);
  const { host } = w;
  w.value.use(async (call, next) => {
    if ((call.input as unknown[])[0] === "decide") await host.sleep(7000);
    return await next();
  });
  const result = transfer(w, keys, { ...patient, attempts: 1 });
  await sim.run(5000);
  const [{ id, state, reason }] = await pending(a);
  assert.deepEqual([state, /decision of session\/account/.test(reason)], ["preparing", true]);
  await assert.rejects(a.value.get(transactions).resolve(id, "abort"), { code: "conflict" });
  await result;
  assert.deepEqual(await balances(a, keys), [-1, 1]);
  await untilFinished(sim, a);
});

scenario("a coordinator that stops leaves nothing to recover", once, async (sim) => {
  const { nodes: [w, ...hosts], keys } = await start(sim);
  await transfer(w, keys);
  await w.stop();
  await sim.run(10_000);
  assert.equal(recoveries(hosts), 0);
  assert.deepEqual(await balances(hosts[0], keys), [-1, 1]);
});

extendedScenario("a full disk fails a commit with a certain outcome", once, async (sim) => {
  const { nodes: [w], keys: [x] } = await start(sim);
  // With more hosts, the shard would move away from the disk that is full first.
  const only = await hostWallets(sim);
  const failed = w.value.transaction(async (tx) => {
    await tx.session(wallet, x).add(1);
    only.disk.full = true;
    // The journal has space in reserve.
    const fill = (_, at) => w.value.session(wallet, `${at}`.padEnd(250)).add(1, { timeout: 500 });
    while (await Promise.all(Array.from({ length: 500 }, fill)).catch(() => false));
    await sim.run(1000);
  }, patient);
  await assert.rejects(failed, { code: "unavailable" });
  only.disk.full = false;
  await sim.until(() => !/full/.test(`${only.value.health().reasons}`));
  assert.equal(await w.value.session(wallet, x).add(0, patient), 0);
});

extendedScenario("work is in doubt if its deciding shard has lost its data", once, async (sim) => {
  const { nodes: [w, a], keys: [x] } = await start(sim);
  const only = await hostWallets(sim);
  holdControl(w, (verb) => verb === "commit");
  await w.value.transaction(async (tx) => {
    await tx.session(wallet, x).add(-1);
    await tx.session(account, x).add(1);
  });
  for (const node of [only, w]) node.crash();
  const loop = { alive: true, enter: (run) => run() };
  const store = only.disk.open("file", loop as never, new AbortController().signal);
  for (const file of await store.list()) {
    if (/^(shards-|sessions)/.test(file)) await store.remove(file);
  }
  await only.start();
  await sim.run(5000);
  assert.equal((await a.value.get(replicationLog).acceptLoss("wallet")).length, 3);
  await a.value.transaction((tx) => tx.session(wallet, x).add(0), patient);
  await sim.run(60_000);
  const [{ id, state, reason }] = await pending(a);
  assert.deepEqual([state, /session\/wallet.*lost its data/.test(reason)], ["in doubt", true]);
  await a.value.get(transactions).resolve(id, "commit");
  assert.deepEqual(await balances(a, [x]), [1]);
  await untilFinished(sim, a);
});
