/** Transactions across sessions. */
import assert from "node:assert/strict";
import { peers } from "../../../core/contracts/peers.ts";
import { services } from "../../../core/contracts/services.ts";
import { transactions } from "../../../core/contracts/transactions.ts";
import type { KeyedClient } from "../../../core/kit/session_call.ts";
import type { Node, TransactionBodyContext } from "../../../mod.ts";
import {
  controlMethod,
  withControlMethod,
} from "../../../plugins/data/shards/transactions/wire.ts";
import { type SimNode, simulatedNode } from "../../../simulation.ts";
import { extendedScenario, scenario } from "../harness.ts";
import { assertHeals } from "../liveness.ts";
import {
  account,
  balances,
  holdControl,
  once,
  patient,
  start,
  transfer,
  transferByRaft,
  untilPlaced,
} from "./accounts.ts";
import { coordinationState, injectFaults, pending, underLoad, untilFinished } from "./ledger.ts";
import { restartPlugins } from "../../harness/reload.ts";

scenario("changes, events and timers take effect together or not at all", once, async (sim) => {
  const { nodes: [w], keys, keys: [x, y] } = await start(sim);
  const body = async (tx: TransactionBodyContext) => {
    const from = tx.session(account, x);
    assert.deepEqual(await Promise.all([from.add(-2), from.add(-3)]), [-2, -5]);
    await assert.rejects(from.refuse(100), { code: "not_found" });
    await assert.rejects(from.add("1" as never), { code: "invalid_argument" });
    assert.equal(await from.add(0), -5);
    await tx.session(account, y).addLater(5);
    await sim.run(500);
  };
  const events = w.value.session(account, x).subscribe({ after: 0 });
  const first = events.next();
  await assert.rejects(w.value.transaction((tx) => body(tx).then(() => assert.fail("no"))), /no/);
  await sim.run(1000);
  assert.deepEqual(await balances(w, keys), [0, 0]);
  await w.value.transaction(body);
  await sim.run(1000);
  assert.deepEqual(await balances(w, keys), [-5, 5]);
  assert.deepEqual([(await first).value, (await events.next()).value], [
    { sequence: 1, value: -2 },
    { sequence: 2, value: -3 },
  ]);
  await events.return!();
  assert.deepEqual(await pending(w), []);
});

scenario("plain calls wait for a transaction, unless it waits for them", once, async (sim) => {
  const { nodes: [w, a], keys: [x, y] } = await start(sim);
  const locked = Promise.withResolvers<void>();
  const outside = locked.promise.then(() => Promise.all([w, a].map((it) => balances(it, [x]))));
  await w.value.transaction(async (tx) => {
    await tx.session(account, x).add(0);
    locked.resolve();
    await sim.run(1000);
    const since = sim.now;
    await assert.rejects(w.value.session(account, x).add(1), { code: "too_deep" });
    await assert.rejects(tx.session(account, y).read(x), { code: "too_deep" });
    assert.ok(sim.now - since < 100);
    await tx.session(account, x).add(7);
  });
  assert.deepEqual(await outside, [[7], [7]]);
});

extendedScenario("a deadlock is broken in favour of the older transaction", once, async (sim) => {
  const { nodes: [w, a], keys, keys: [x, y] } = await start(sim);
  const run = ({ value }: SimNode<Node>, first: string, second: string) =>
    value.transaction(async (tx) => {
      await tx.session(account, first).add(1);
      await sim.run(2000);
      await tx.session(account, second).add(1);
      return tx.attempt;
    });
  const older = run(w, x, y);
  await sim.run(1000);
  assert.deepEqual(await Promise.all([older, run(a, y, x)]), [1, 2]);
  await Promise.all(
    Array.from({ length: 40 }, (_, i) => transfer([w, a][i % 2], i % 4 < 2 ? [x, y] : [y, x])),
  );
  assert.deepEqual(await balances(w, keys), [2, 2]);
});

scenario("an error of a body that had lost a lock is not reported", once, async (sim) => {
  const { nodes: [w], keys, keys: [x, y] } = await start(sim);
  const older = w.value.transaction(async (tx) => {
    await sim.run(200);
    await tx.session(account, x).add(-1);
    await tx.session(account, y).add(1);
  });
  await sim.run(100);
  await w.value.transaction(async (tx) => {
    const first = await tx.session(account, x).add(0);
    await older;
    assert.equal(first + await tx.session(account, y).add(0), 0);
  });
  assert.deepEqual(await balances(w, keys), [-1, 1]);
});

scenario("a late duplicate does not bring back a lost lock", once, async (sim) => {
  const { nodes: [w, a], keys: [x], ownerOf } = await start(sim);
  const older = a.value.transaction((tx) => sim.run(200).then(() => tx.session(account, x).add(5)));
  await sim.run(100);
  const link = w.value.get(peers).link(ownerOf(x).name)!;
  const open = link.open.bind(link);
  let resend: (() => void) | undefined;
  link.open = (type, fields, body, upload, handlers) => {
    if (fields.route === "account/add") {
      const [copy, ignore] = [body.slice(), () => {}];
      const ends = { response: ignore, failure: ignore, closed: ignore };
      const items = { item: ignore, end: ignore, writable: ignore };
      resend ??= () => open(type, fields, copy, upload, { ...ends, ...items });
    }
    return open(type, fields, body, upload, handlers);
  };
  const seen = await w.value.transaction(async (tx) => {
    const balance = await tx.session(account, x).add(1);
    if (tx.attempt > 1) return balance;
    // The owner's clock jumps past the expiry of the call's mark.
    ownerOf(x).clock.step(3_600_000);
    await older.then(() => sim.run(3000)).then(() => resend!()).then(() => sim.run(100));
    return balance;
  });
  assert.equal(seen, 6);
});

scenario("unprepared locks end with their deadline or their coordinator", once, async (sim) => {
  const { nodes: [w, a], keys: [x] } = await start(sim);
  for (const [timeout, fail] of [[300, () => w.pause(2000)], [60_000, () => w.crash()]] as const) {
    const locked = Promise.withResolvers<void>();
    w.value.transaction(async (tx) => {
      await tx.session(account, x).add(1);
      locked.resolve();
      await new Promise(() => {});
    }, { timeout }).catch(() => {});
    await locked.promise;
    fail();
    assert.equal(await a.value.session(account, x).add(0, { timeout: 500 }), 0);
    await sim.run(5000);
  }
});

scenario("a failover before the prepare has the body run again", once, async (sim) => {
  const { nodes: [w], keys, keys: [x, y], ownerOf } = await start(sim);
  const attempts = await w.value.transaction(async (tx) => {
    await tx.session(account, x).add(-1);
    await tx.session(account, y).add(1);
    if (tx.attempt === 1) ownerOf(x).crash();
    return tx.attempt;
  }, patient);
  assert.deepEqual([attempts, await balances(w, keys)], [2, [-1, 1]]);
});

extendedScenario(
  "a call that is retried after a lost link takes effect once",
  once,
  async (sim) => {
    const { nodes: [w], keys: [x], ownerOf } = await start(sim);
    for (let step = 0; step < 12; step++) {
      const total = await w.value.transaction(async (tx) => {
        await tx.session(account, x).add(1);
        const second = tx.session(account, x).add(1);
        if (tx.attempt === 1) await sim.run(step / 5).then(() => sim.reset("w", ownerOf(x).name));
        return await second;
      }, patient);
      assert.equal(total, 2 * (step + 1));
      await sim.run(3000);
    }
  },
);

extendedScenario(
  "a planned move waits for no transaction, and a reload keeps them working",
  once,
  async (sim) => {
    const { nodes: [w], keys, keys: [x], ownerOf } = await start(sim);
    const decided = Promise.withResolvers<void>();
    const proceed = Promise.withResolvers<void>();
    w.value.use(async (call, next) => {
      if ((call.input as unknown[])[0] === "commit") await (decided.resolve(), proceed.promise);
      return await next();
    });
    const result = transfer(w, keys, patient);
    await decided.promise;
    const [owner, since] = [ownerOf(x), sim.now];
    const stopped = owner.stop();
    await sim.until(() => ownerOf(x) !== owner);
    assert.ok(sim.now - since < 1500);
    proceed.resolve();
    await Promise.all([result, stopped]);
    await owner.start();
    await untilPlaced(sim, w);
    for (const node of [w, ownerOf(x)]) {
      await restartPlugins(node.value);
      await transfer(w, keys, patient);
    }
    assert.deepEqual(await balances(w, keys), [-3, 3]);
  },
);

scenario("prepared work survives a restart of the whole cluster", once, async (sim) => {
  const { nodes, nodes: [w, a], keys } = await start(sim);
  const decided = Promise.withResolvers<void>();
  holdControl(w, (verb) => verb === "commit" && (decided.resolve(), true));
  void transfer(w, keys);
  await decided.promise;
  for (const node of nodes) node.crash();
  for (const node of nodes.slice(1)) await node.start();
  assert.deepEqual(await balances(a, keys), [-1, 1]);
  await untilFinished(sim, a);
});

scenario(
  "audits see a constant sum under faults and clock jumps",
  { seeds: 1, runs: 1 },
  async (sim) => {
    const { nodes } = await start(sim);
    const keys = [..."abcde"];
    const sum = (values: number[]) => values.reduce((a, b) => a + b);
    const audit = async ({ value }: SimNode<Node>) => {
      const read = (tx: TransactionBodyContext) => keys.map((it) => tx.session(account, it).add(0));
      const seen = await value.transaction((tx) => Promise.all(read(tx)), { timeout: "3s" });
      if (sum(seen) !== 0) sim.fail(`an audit saw ${seen}`);
    };
    const pair = () => [sim.random.pick(keys), sim.random.pick(keys)];
    const work = (node: SimNode<Node>) => {
      if (sim.random.chance(0.02)) node.clock.skew(sim.random.pick([-3_600_000, 0, 3_600_000]));
      const run = sim.random.chance(0.2) ? transferByRaft : transfer;
      return sim.random.chance(0.2) ? audit(node) : run(node, pair(), { timeout: "3s" });
    };
    const { committed } = await underLoad(sim, nodes, work, () => injectFaults(sim, nodes, 5));
    assert.ok(committed > 0);
    // Health reports a wrong clock for as long as it is wrong.
    for (const node of nodes) node.clock.skew(0);
    await assertHeals(sim, nodes);
    assert.equal(sum(await balances(nodes[0], keys)), 0);
    await untilFinished(sim, nodes[0]);
  },
);

for (const hasCommitted of [true, false]) {
  const outcome = hasCommitted ? "commits if one shard has" : "waits for an operator";
  extendedScenario(
    `after a restore, a transfer that Raft decides ${outcome}`,
    once,
    async (sim) => {
      const { nodes: [w, a], keys } = await start(sim);
      await transfer(w, keys);
      await untilFinished(sim, a);
      const backup = await coordinationState(a);
      holdControl(w, (verb, key) => verb === "commit" && (key === keys[1] || !hasCommitted));
      void transferByRaft(w, keys);
      await sim.run(100);
      await coordinationState(a, backup);
      w.crash();
      if (!hasCommitted) {
        await sim.run(60_000);
        const [{ id, state }] = await pending(a);
        assert.equal(state, "in doubt");
        await assert.rejects(a.value.session(account, keys[0]).add(0), {
          code: "deadline_exceeded",
        });
        await a.value.get(transactions).resolve(id, "commit");
      }
      assert.deepEqual(await balances(a, keys), [-2, 2]);
      await untilFinished(sim, a);
    },
  );
}

scenario("only its coordinator can decide a branch, and limits are enforced", once, async (sim) => {
  const { nodes: [w, a], keys: [x] } = await start(sim);
  const keyed = a.value.get(services).client(withControlMethod(account), { keyed: true } as never);
  const plugins = { static: { seeds: ["a:7000"] }, raft: true };
  const outsider = await sim.node("o", simulatedNode({ node: { type: "hyphae" }, plugins }));
  await sim.run(2000);
  await assert.rejects(transfer(outsider, [x, x]), { code: "permission_denied" });
  await w.value.transaction(async (tx) => {
    await tx.session(account, x).add(1);
    for (const verb of ["commit", "abort"]) {
      const session = { key: x, transaction: `${tx.id} 1000 1 1 1` };
      const call = (keyed as KeyedClient)[controlMethod]([verb, ""], undefined, session);
      await assert.rejects(call as Promise<unknown>, { code: "permission_denied" });
    }
    const options = { idempotencyKey: "k" };
    await assert.rejects(tx.session(account, x).add(1, options), { code: "invalid_argument" });
    const volatile = { ...account, session: { ...account.session, durability: "memory" as const } };
    assert.throws(() => tx.session(volatile, x), /durability "memory"/);
    for (let i = 1; i < 100; i++) await tx.session(account, `k${i}`).add(0);
    await assert.rejects(tx.session(account, "k100").add(0), { code: "too_large" });
  });
  assert.deepEqual(await balances(w, [x]), [1]);
});

scenario("a failed call that the body did not await aborts the transaction", once, async (sim) => {
  const { nodes: [w], keys, keys: [x, y] } = await start(sim);
  for (const pauseMs of [0, 500]) {
    for (const forget of [(call) => call, (call) => call.then(() => {}).catch(() => {})]) {
      if (pauseMs > 0 && forget.toString().includes("catch")) continue; // That one is handled.
      await assert.rejects(
        w.value.transaction(async (tx) => {
          await tx.session(account, x).add(-1);
          forget(tx.session(account, y).refuse(1));
          if (pauseMs > 0) await sim.run(pauseMs);
        }),
        { code: "transaction_aborted", message: /did not await.*refused/ },
      );
    }
  }
  assert.deepEqual(await balances(w, keys), [0, 0]);
});

scenario("a nested transaction on a key of the outer one fails at once", once, async (sim) => {
  const { nodes: [w], keys: [x] } = await start(sim);
  await assert.rejects(
    w.value.transaction(async (outer) => {
      await outer.session(account, x).add(-1);
      await w.value.transaction((inner) => inner.session(account, x).add(1));
    }),
    { code: "too_deep" },
  );
});

scenario("a first transaction that never prepared ends after a full restart", once, async (sim) => {
  const { nodes, keys } = await start(sim);
  holdControl(nodes[0], (verb) => verb === "prepare");
  void transferByRaft(nodes[0], keys);
  await sim.run(100);
  assert.equal((await pending(nodes[1])).length, 1);
  for (const node of nodes) node.crash();
  for (const node of nodes) await node.start();
  await assertHeals(sim, nodes);
});
