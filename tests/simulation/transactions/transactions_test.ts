/** Two-phase commit and its recovery, with two external databases as participants. */
import assert from "node:assert/strict";
import { coordination } from "../../../core/contracts/coordination.ts";
import { type Takeover, tookOver } from "../../../core/contracts/failover.ts";
import { transactions } from "../../../core/contracts/transactions.ts";
import { simulate, simulatedNode, type Simulation } from "../../../simulation.ts";
import { extendedScenario, scenario, withSeed } from "../harness.ts";
import { assertHeals } from "../liveness.ts";
import {
  Bank,
  coordinationState,
  injectFaults,
  Ledger,
  pending,
  underLoad,
  untilWhole,
} from "./ledger.ts";

const once = { seeds: 1, runs: 1, maxVirtualMs: 3_600_000 } as const;
const day = 24 * 3600 * 1000;
const table = "mycnet.transactions";

function failOn(ledger: Ledger, ...verbs: string[]): void {
  ledger.onRequest = (verb) => assert.ok(!verbs.includes(verb), "the ledger is down");
}

/** Crashes a node at every point of a commit. Returns the states that the crashes left. */
async function crashAtEveryStep(
  sim: Simulation,
  bank: Bank,
  victim: "coordinator" | "leader" | "both",
  afterCrash?: () => Promise<void>,
): Promise<Set<string>> {
  const { nodes, ledgers: [left, right] } = bank;
  const states = new Set<string>();
  for (let delayMs = 0, hasEnded = false; !hasEnded; delayMs += 1.5) {
    const leaderId = await untilWhole(sim, nodes[0]);
    const leader = nodes.find((it) => it.name === leaderId)!;
    const coordinator = victim === "both" ? leader : nodes[0];
    const crashed = victim === "coordinator" ? coordinator : leader;
    await bank.transfer(coordinator);
    const before = right.total;
    let isDone = false;
    const result = bank.transfer(coordinator).then(() => isDone = true);
    await sim.run(delayMs);
    hasEnded = isDone;
    crashed.crash({ connections: sim.random.pick(["reset", "silent"]) });
    const prepared = left.prepared.size + right.prepared.size;
    states.add(`${prepared} prepared, ${right.total - left.total - 2 * before} committed`);
    await afterCrash?.();
    if (victim === "leader") await result;
    await bank.settle(sim, nodes.find((it) => it !== crashed)!);
    assert.ok(right.total === before + 1 || (!isDone && right.total === before));
    await crashed.start();
  }
  return states;
}

for (const victim of ["coordinator", "leader", "both"] as const) {
  extendedScenario(`a transfer is atomic if ${victim} crashes at any step`, once, async (sim) => {
    const expected = [
      "0 prepared, 0 committed",
      "0 prepared, 2 committed",
      "1 prepared, 0 committed",
      "1 prepared, 1 committed",
      "2 prepared, 0 committed",
    ];
    const bank = await Bank.start(sim);
    let states = new Set<string>();
    // The duration of a commit varies, so one sweep can step over a short state.
    for (let sweep = 0; sweep < 5 && states.size < expected.length; sweep++) {
      states = states.union(await crashAtEveryStep(sim, bank, victim));
    }
    assert.deepEqual([...states].sort(), expected);
  });
}

extendedScenario("a crash leaves no revertible participant in doubt", once, async (sim) => {
  const bank = await Bank.start(sim);
  for (const it of bank.ledgers) it.isRevertible = true;
  await crashAtEveryStep(sim, bank, "coordinator");
});

Deno.test("the crash test catches a store that forgets a decision", async () => {
  const run = simulate(withSeed(once, 1), async (sim) => {
    const bank = await Bank.start(sim);
    await crashAtEveryStep(sim, bank, "coordinator", async () => {
      const engine = bank.nodes[1].value.get(coordination);
      const { entries } = await engine.read(table);
      await engine.commit({ then: entries.map(({ key }) => ({ table, key })) });
    });
  });
  await assert.rejects(run, /the sum has changed/);
});

extendedScenario(
  "the sum holds under crashes, pauses and partitions",
  { seeds: 2, runs: 1 },
  async (sim) => {
    const bank = await Bank.start(sim);
    const { committed, unknown } = await underLoad(
      sim,
      bank.nodes,
      (node) => bank.transfer(node, sim.random.below(20), { timeout: "3s" }),
      () => injectFaults(sim, bank.nodes, 6),
    );
    await assertHeals(sim, bank.nodes);
    await bank.settle(sim, bank.nodes[0]);
    const { total } = bank.ledgers[1];
    assert.ok(committed > 0 && total >= committed && total <= committed + unknown);
  },
);

extendedScenario("the sum holds while wall clocks jump", { seeds: 2, runs: 1 }, async (sim) => {
  const bank = await Bank.start(sim);
  bank.ledgers[0].isRevertible = true;
  const transfer = (node: Bank["nodes"][number]) => {
    if (sim.random.chance(0.05)) {
      node.clock.skew(sim.random.pick([-30 * day, -5000, 0, 5000, 30 * day]));
    }
    return bank.transfer(node, sim.random.below(20), { timeout: "3s" });
  };
  const faults = () => injectFaults(sim, bank.nodes, 4);
  const { committed, unknown } = await underLoad(sim, bank.nodes, transfer, faults);
  await bank.settle(sim, bank.nodes[0]);
  const { total } = bank.ledgers[1];
  assert.ok(committed > 0 && total >= committed && total <= committed + unknown);
});

extendedScenario("recovery asks again after requests that got no response", once, async (sim) => {
  const bank = await Bank.start(sim);
  const { nodes, ledgers: [, right] } = bank;
  const reasons = () => nodes[1].value.health().reasons.join();
  right.ignores = ["commit"];
  await assert.rejects(bank.transfer(nodes[0]), { code: "transaction_incomplete" });
  await sim.run(10_000);
  for (let seconds = 0; seconds < 15; seconds++) {
    assert.match(reasons(), /cannot recover .* "right".* did not respond/);
    await sim.run(1000);
  }
  let requests = 0;
  right.onRequest = () => requests++;
  right.ignores = ["commit", "list"];
  await sim.run(300_000);
  assert.ok(requests <= 25 * nodes.length, `${requests} requests have piled up`);
  right.ignores = [];
  await bank.settle(sim, nodes[0]);
  await sim.run(35_000);
  assert.deepEqual([right.total, reasons()], [1, ""]);
});

scenario(
  "recovery finishes with a participant that is slower than its timeout",
  once,
  async (sim) => {
    const bank = await Bank.start(sim);
    const { nodes, ledgers: [, right] } = bank;
    failOn(right, "commit");
    await assert.rejects(bank.transfer(nodes[0]), { code: "transaction_incomplete" });
    await sim.run(10_000);
    assert.match(nodes[1].value.health().reasons.join(), /"right": the commit of .* is down/);
    right.latencyMs = 2000;
    await sim.run(1500);
    failOn(right);
    await bank.settle(sim, nodes[0]);
    assert.equal(right.total, 1);
  },
);

scenario("a branch is released although its prepare or abort hangs", once, async (sim) => {
  const bank = await Bank.start(sim);
  const { nodes, ledgers: [left, right] } = bank;
  [left.ignores, right.ignores] = [["abort"], ["prepare"]];
  await assert.rejects(bank.transfer(nodes[0]), { code: "deadline_exceeded" });
  await sim.until(() => left.branches + right.branches === 0, 5000);
  left.ignores = [];
  await bank.settle(sim, nodes[0]);
});

scenario("an abort is recorded until a revertible participant confirms it", once, async (sim) => {
  const bank = await Bank.start(sim);
  const { nodes, ledgers: [left, right] } = bank;
  left.isRevertible = true;
  failOn(left, "abort");
  failOn(right, "prepare");
  await assert.rejects(bank.transfer(nodes[0]), /the ledger is down/);
  await sim.run(60_000);
  const [{ state, participants }] = await pending(nodes[1]);
  assert.deepEqual([state, participants], ["aborting", ["left"]]);
  failOn(left);
  await bank.settle(sim, nodes[0]);
  assert.equal(left.total, 0);
});

scenario("a failed participant is finished by recovery, which counts once", once, async (sim) => {
  const bank = await Bank.start(sim);
  const { nodes, ledgers: [, right] } = bank;
  const takeovers: Takeover[] = [];
  for (const { host } of nodes) host.on(tookOver, (it) => takeovers.push(it));
  failOn(right, "prepare");
  await assert.rejects(bank.transfer(nodes[0]), /the ledger is down/);
  await bank.settle(sim, nodes[0]);
  failOn(right, "commit", "list");
  await assert.rejects(bank.transfer(nodes[0]), { code: "transaction_incomplete" });
  const [{ id, state, participants }] = await pending(nodes[1]);
  assert.deepEqual([state, participants], ["committing", ["right"]]);
  assert.match(nodes[1].value.health().reasons.join(), /cannot recover .* "right"/);
  await assert.rejects(nodes[1].value.get(transactions).resolve(id, "abort"), { code: "conflict" });
  failOn(right);
  await bank.settle(sim, nodes[0]);
  await sim.run(3000);
  assert.equal(right.total, 1);
  assert.deepEqual(takeovers, [{ from: "w", kind: "transactions", name: id, to: "committed" }]);
  const counts = nodes.map((it) => it.value.metrics().failover.transaction_recoveries);
  assert.deepEqual(counts.sort(), [0, 0, 0, 1]);
});

scenario("recovery does not wait for the timeout of a crashed coordinator", once, async (sim) => {
  const bank = await Bank.start(sim);
  const { nodes, ledgers: [left, right] } = bank;
  void bank.transfer(nodes[0], 0, { timeout: "5m" });
  await sim.until(() => left.prepared.size === 1);
  nodes[0].crash();
  await sim.until(() => left.prepared.size + right.prepared.size === 0, 200);
});

scenario("a restarted node aborts its own undecided work at once", once, async (sim) => {
  const [fast, slow] = [new Ledger("fast", 1), new Ledger("slow", 500)];
  const start = simulatedNode({ plugins: { raft: true } });
  const node = await sim.node("a", start);
  const clients = [fast, slow].map((it) => it.client(node.host));
  for (const it of clients) node.value.participant(it);
  void node.value.transaction((tx) => Promise.all(clients.map(tx.use)), { timeout: "5m" });
  await sim.until(() => fast.prepared.size === 1);
  node.crash();
  node.clock.step(-day);
  await node.start();
  node.value.participant(fast.client(node.host));
  await sim.until(() => fast.prepared.size === 0, 10_000);
});

scenario("a prepare that arrives after the abort is rolled back", once, async (sim) => {
  const bank = await Bank.start(sim);
  const { nodes, ledgers: [, right] } = bank;
  await bank.transfer(nodes[0]);
  right.latencyMs = 1800;
  await assert.rejects(bank.transfer(nodes[0], 0, { timeout: 100 }), { code: "deadline_exceeded" });
  right.latencyMs = 3;
  await sim.until(() => right.prepared.size === 1);
  nodes[0].crash();
  await bank.settle(sim, nodes[1]);
  assert.equal(right.total, 1);
});

scenario("a coordinator that is cut off says that the outcome is unknown", once, async (sim) => {
  const bank = await Bank.start(sim);
  const { nodes, ledgers: [, right] } = bank;
  right.onRequest = (verb) => verb === "prepare" && sim.partitionOneWay(["a", "b", "c"], ["w"]);
  await assert.rejects(bank.transfer(nodes[0]), { code: "transaction_unknown" });
  await bank.settle(sim, nodes[1]);
  assert.equal(right.total, 1);
});

scenario("after a restore, work commits if a participant has committed", once, async (sim) => {
  const bank = await Bank.start(sim);
  const { nodes: [w, a], ledgers: [left, right] } = bank;
  const backup = await coordinationState(a);
  void bank.transfer(w);
  await sim.until(() => left.committed.size === 1);
  w.crash();
  failOn(right, "commit");
  await coordinationState(a, backup);
  await sim.run(10_000);
  failOn(right);
  await bank.settle(sim, a);
  assert.equal(right.total, 1);
});

for (const [outcome, isRecorded] of [["commit", true], ["abort", false]] as const) {
  extendedScenario(
    `after a restore, other work waits for an operator to ${outcome}`,
    once,
    async (sim) => {
      const bank = await Bank.start(sim);
      const { nodes: [w, a], ledgers: [left, right] } = bank;
      await bank.transfer(w);
      let backup = await coordinationState(a);
      void bank.transfer(w);
      await sim.until(() => right.prepared.size === 1);
      w.pause(60_000);
      if (isRecorded) backup = await coordinationState(a);
      await coordinationState(a, backup);
      w.crash();
      await sim.run(60_000);
      const [{ id, state, reason, participants, ageMs }] = await pending(a);
      assert.deepEqual([state, participants.toSorted()], ["in doubt", ["left", "right"]]);
      assert.match(reason, /was restored/);
      assert.ok(ageMs >= 60_000);
      assert.equal(left.prepared.size + right.prepared.size, 2);
      assert.match(a.value.health().reasons.join(), /in doubt: 1/);
      await a.value.get(transactions).resolve(id, outcome);
      await bank.settle(sim, a);
      assert.equal(right.total, outcome === "commit" ? 2 : 1);
      // The decision is kept for participants that are down, whatever one node's clock says.
      a.clock.step(30 * day);
      await sim.run(5000);
      assert.equal((await a.value.get(coordination).read(table)).entries.length, 1);
      await bank.transfer(a);
    },
  );
}

scenario("a coordinator that outlives a restore aborts and runs again", once, async (sim) => {
  const bank = await Bank.start(sim);
  const { nodes: [, a], ledgers: [left, right] } = bank;
  await bank.transfer(a);
  const backup = await coordinationState(a);
  right.latencyMs = 1500;
  const result = bank.transfer(a, 0, { timeout: "60s" }).then(() => "committed", (it) => it.code);
  await sim.until(() => left.prepared.size === 1);
  await coordinationState(a, backup);
  right.latencyMs = 3;
  assert.equal(await result, "committed");
  await bank.settle(sim, a);
  assert.equal(right.total, 2);
});

for (const cluster of ["simulated", "other"]) {
  scenario(`a second cluster "${cluster}" leaves the first's work alone`, once, async (sim) => {
    const ledger = new Ledger("shared", 1);
    const start = (name: string, cluster: string) =>
      sim.node(
        name,
        simulatedNode({ node: { cluster }, plugins: { file: {}, raft: { bootstrap: true } } }),
      );
    const [first, second] = [await start("first", "simulated"), await start("second", cluster)];
    const client = ledger.client(first.host);
    first.value.participant(client);
    second.value.participant(ledger.client(second.host));
    void first.value.transaction(async (tx) => (await tx.use(client))(0, 1));
    await sim.until(() => ledger.prepared.size === 1);
    first.crash();
    await sim.run(60_000);
    assert.equal(ledger.prepared.size, 1);
    assert.equal((await pending(second)).length, cluster === "other" ? 0 : 1);
  });
}

scenario("retries, timeouts and invalid arguments", once, async (sim) => {
  const { value: node, host } = await sim.node("a", simulatedNode({ plugins: { raft: true } }));
  const client = new Ledger("ledger", 1).client(host);
  await assert.rejects(node.transaction((tx) => tx.use(client)), { code: "not_found" });
  const begin: typeof client.begin = (context) => {
    context.retry(new Error("deadlock"));
    return client.begin(context);
  };
  const busy = { ...client, begin };
  node.participant(busy);
  assert.throws(() => node.participant(client), { code: "duplicate_handler" });
  assert.throws(() => node.participant({ ...client, name: "a b" }), { code: "invalid_argument" });
  const ids: string[] = [];
  await assert.rejects(
    node.transaction((tx) => (ids.push(tx.id), tx.use(busy).catch(() => {})), { attempts: 3 }),
    { code: "transaction_aborted", message: /attempt 3 of 3: .*deadlock/ },
  );
  assert.deepEqual(ids, [1, 2, 3].map((it) => ids[0].slice(0, -1) + it));
  const many = Array.from({ length: 17 }, (_, i) => ({ ...client, name: `p${i}` }));
  for (const it of many) node.participant(it);
  await assert.rejects(node.transaction((tx) => Promise.all(many.map(tx.use))), {
    code: "too_large",
  });
  const escaped = await node.transaction((tx) => tx);
  await assert.rejects(escaped.use(many[0]), /has already returned/);
  await assert.rejects(node.transaction(() => {}, { timeout: "1h" }), { code: "invalid_argument" });
  await assert.rejects(node.transaction(() => {}, { signal: AbortSignal.abort() }), {
    code: "aborted",
  });
  const stuck = Array.from(
    { length: 4097 },
    () => node.transaction(() => new Promise(() => {})).catch((it) => it.code),
  );
  assert.deepEqual((await Promise.all(stuck)).slice(-2), ["deadline_exceeded", "overloaded"]);
});
