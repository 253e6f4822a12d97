/** A PostgreSQL server that fails over to a standby that is a moment behind. */
import assert from "node:assert/strict";
import { z } from "zod";
import { transactions } from "../../../core/contracts/transactions.ts";
import { defineSession, type Node } from "../../../mod.ts";
import { add, type Database, patient, postgresTest } from "./postgres_fixture.ts";
import { waitFor } from "../../harness/wait.ts";

/** Registers a database under another name, and runs `before` ahead of its first commit. */
function atCommit(node: Node, database: Database, before: (xid: string) => Promise<void>) {
  let once: Promise<void> | undefined;
  const wrapped: Database = {
    ...database,
    name: `${database.name}-wrapped`,
    commit: (xid) => (once ??= before(xid)).then(() => database.commit(xid)),
  };
  node.participant(wrapped);
  return wrapped;
}

const pending = (node: Node) => node.get(transactions).pending();

async function untilInDoubt(node: Node): Promise<{ id: string; reason: string }> {
  await waitFor(
    "a transaction in doubt",
    () => node.health().reasons.join(),
    (it) => /in doubt: 1/.test(it),
  );
  const [found] = await pending(node);
  assert.equal(found.state, "in doubt");
  return found;
}

postgresTest("work whose commit a failover has undone commits again", async (fixture) => {
  const { server, nodes: [node], databases, balances, admin } = fixture;
  const wallet = defineSession("wallet", {
    version: 1,
    shards: 1,
    state: z.int(),
    methods: { add: { input: z.int(), output: z.int() } },
  });
  node.host(wallet, { create: () => 0, add: (amount, context) => context.state += amount });
  await node.session(wallet, "ada").add(0, { timeout: "80s" });
  // The session is evidence for the first. For the second, an operator has to decide.
  for (const [i, name] of ["one", "two"].entries()) {
    const database = atCommit(node, databases[i], () => server.createStandby());
    await node.transaction(async (tx) => {
      await add(tx, database, 1, -10);
      if (i === 0) await tx.session(wallet, "ada").add(10);
    }, patient);
    await server.failOver();
    if (i === 1) {
      const { id, reason } = await untilInDoubt(node);
      assert.match(reason, /failover/);
      await node.get(transactions).resolve(id, "commit");
    }
    // This waits for the locks of the prepared work.
    await admin("UPDATE accounts SET id = id", name);
    assert.equal((await balances())[2 * i], 90);
  }
});

postgresTest("a commit that finds its work lost is reported", async (fixture) => {
  const { server, nodes: [node], databases, balances, admin } = fixture;
  for (const [i, promotes] of [true, false].entries()) {
    await server.createStandby();
    const database = atCommit(node, databases[i], async () => {
      await server.failOver(promotes);
      // Other transactions commit under the lost one's id.
      await admin("BEGIN; SELECT pg_current_xact_id(); COMMIT;".repeat(50));
    });
    await waitFor("a new connection", () => database.listPrepared());
    await assert.rejects(node.transaction((tx) => add(tx, database, 1, 10), patient), {
      code: "transaction_incomplete",
      message: /failover may have lost it/,
    });
    const { id, reason } = await untilInDoubt(node);
    assert.match(reason, /it has committed, but a failover of "\w+-wrapped"/);
    await assert.rejects(node.get(transactions).resolve(id, "abort"), /it has committed/);
    await node.get(transactions).resolve(id, "commit");
    assert.deepEqual(await pending(node), []);
  }
  assert.deepEqual(await balances(), [100, 100, 100, 100]);
});

postgresTest("a commit that a standby has received raises no alarm", async (fixture) => {
  const { server, nodes: [node], databases: [left], balances, admin } = fixture;
  // The first COMMIT PREPARED takes effect, but its coordinator does not learn of it.
  const database = atCommit(node, left, async (xid) => {
    await admin(`COMMIT PREPARED '${xid}'`, "one");
    await server.createStandby();
    await server.failOver();
  });
  await node.transaction((tx) => add(tx, database, 1, 10), patient);
  assert.equal((await balances())[0], 110);
});

postgresTest("recovery takes no reused transaction id for evidence", async (fixture) => {
  const { server, nodes: [node], databases: [left], admin } = fixture;
  await server.createStandby();
  let xid = "";
  const database = atCommit(node, left, (it) => Promise.resolve(void (xid = it)));
  await node.transaction((tx) => add(tx, database, 1, 10), patient);
  const [, receipt] = /=(\w+):\w+$/.exec(xid)!;
  assert.equal(await left.hasCommitted!(xid, receipt), true);
  await left.commit(xid);
  await server.failOver();
  await admin("BEGIN; SELECT pg_current_xact_id(); COMMIT;".repeat(50));
  await waitFor("a new connection", () => left.listPrepared());
  assert.equal(await left.hasCommitted!(xid, receipt), false);
  await assert.rejects(async () => await left.commit(xid), /failover may have lost it/);
});
