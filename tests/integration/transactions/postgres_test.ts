/** The PostgreSQL participant against a real server, with both drivers. */
import assert from "node:assert/strict";
import { fileURLToPath } from "node:url";
import pg from "pg";
import { z } from "zod";
import { createNode, defineSession, type TransactionBodyContext } from "../../../mod.ts";
import { postgresParticipant } from "../../../postgres.ts";
import { Child } from "../../harness/processes.ts";
import { waitFor } from "../../harness/wait.ts";
import { add, type Database, patient, postgresTest, tcpNode } from "./postgres_fixture.ts";

postgresTest("two databases commit together or not at all", async (fixture) => {
  const { nodes: [node], databases: [left, right], balances, admin } = fixture;
  for (const [from, to] of [[left, right], [right, left]]) {
    const before = await balances();
    const overdraw = (onError: (error: unknown) => void) =>
      node.transaction(async (tx) => {
        await add(tx, to, 1, 500);
        await add(tx, from, 1, -500).catch(onError);
      }, patient);
    await assert.rejects(overdraw((error) => assert.ifError(error)), /check constraint/);
    await assert.rejects(overdraw(() => {}), { code: "transaction_aborted", message: /statement/ });
    await assert.rejects(
      node.transaction(async (tx) => (await tx.use(from)).query("commit"), patient),
      /cannot be ended by a statement/,
    );
    assert.deepEqual(await balances(), before);
    const handle = await node.transaction(async (tx) => {
      const db = await tx.use(from);
      await db.query("SAVEPOINT s");
      await add(tx, from, 1, -500).catch(() => db.query("ROLLBACK TO s"));
      assert.deepEqual(await add(tx, from, 1, -5), { rows: [], rowCount: 1 });
      assert.deepEqual((await db.query("SELECT $1::int AS n", [7])).rows, [{ n: 7 }]);
      await add(tx, to, 2, 5);
      return db;
    }, patient);
    await assert.rejects(handle.query("SELECT 1"), /has ended/);
  }
  assert.deepEqual(await balances(), [95, 105, 95, 105]);
  assert.deepEqual(await admin("SELECT gid FROM pg_prepared_xacts"), []);
});

postgresTest("repeats with one idempotency key commit once", async (fixture) => {
  const { nodes, databases, balances } = fixture;
  for (const database of databases) {
    const deposit = (node: number) =>
      nodes[node].transaction(async (tx) => {
        await add(tx, database, 1, 1);
        return await (await tx.use(database)).query("SELECT balance, now() FROM accounts");
      }, { ...patient, idempotencyKey: database.name });
    const [first, ...repeats] = await Promise.all([0, 1, 0, 1].map(deposit));
    assert.deepEqual(repeats, [first, first, first]);
  }
  assert.deepEqual(await balances(), [101, 100, 101, 100]);
});

postgresTest("conflicts and deadlocks are retried", async ({ nodes, databases, balances }) => {
  const [left, right] = databases;
  let attempts = 0;
  const holding = [Promise.withResolvers<void>(), Promise.withResolvers<void>()];
  await Promise.all(
    [[left, right], [right, left]].map(([first, second], i) =>
      nodes[i].transaction(async (tx) => {
        attempts++;
        await add(tx, first, 1, -1);
        holding[i].resolve();
        await holding[1 - i].promise;
        await add(tx, second, 1, 1);
      }, patient)
    ),
  );
  assert.ok(attempts > 2);
  // There are more transactions than connections, and all change the same rows.
  await Promise.all(Array.from({ length: 12 }, (_, i) =>
    nodes[i % 2].transaction(async (tx) => {
      await add(tx, left, 2, -1);
      await add(tx, right, 2, 1);
    }, patient)));
  assert.deepEqual(await balances(), [100, 88, 100, 112]);
});

postgresTest("failures of the server", async ({ server, nodes: [node], databases, ...fixture }) => {
  for (const database of databases) {
    await assert.rejects(node.transaction(async (tx) => {
      const db = await tx.use(database);
      const { rows: [{ pid }] } = await db.query("SELECT pg_backend_pid() AS pid");
      await fixture.admin(`SELECT pg_terminate_backend(${pid}, 60000)`);
      await database.listPrepared();
      await add(tx, database, 1, 1).catch(() => {});
      await add(tx, database, 1, 1).catch(() => {});
    }, patient));
  }
  assert.deepEqual(await fixture.balances(), [100, 100, 100, 100]);

  let restarted: Promise<void> | undefined;
  const crashing = databases.map((it): Database => ({
    ...it,
    name: `${it.name}-crashing`,
    commit: (xid) => (restarted ??= server.restart()).then(() => it.commit(xid)),
  }));
  for (const it of crashing) node.participant(it);
  await node.transaction(async (tx) => {
    await add(tx, crashing[0], 1, -1);
    await add(tx, crashing[1], 1, 1);
  }, patient);
  assert.deepEqual(await fixture.balances(), [99, 100, 101, 100]);

  await server.restart(0);
  for (const database of databases) {
    await waitFor("a new connection", () => database.listPrepared());
    await assert.rejects(node.transaction((tx) => tx.use(database), patient), {
      code: "config_invalid",
      remedy: /ALTER SYSTEM SET max_prepared_transactions/,
    });
  }
});

postgresTest("a receipt shows whether work has committed", async ({ databases }) => {
  const { signal } = new AbortController();
  const context = { id: "", attempt: 1, signal, deadline: () => 80_000, retry: () => {} };
  for (const database of databases) {
    for (const verb of ["commit", "abort"] as const) {
      const branch = await database.begin(context);
      const xid = "x".repeat(199);
      await branch.prepare(xid);
      await branch.release();
      assert.deepEqual(await database.listPrepared(), [xid]);
      assert.equal(await database.hasCommitted!(xid, branch.receipt), false);
      await database[verb](xid);
      await database[verb](xid);
      assert.equal(await database.hasCommitted!(xid, branch.receipt), verb === "commit");
      const ofOtherServer = `00000000${branch.receipt!.slice(8)}`;
      assert.equal(await database.hasCommitted!(xid, ofOtherServer), false);
    }
  }
});

Deno.test("a single pg client is refused", () => {
  assert.throws(() => postgresParticipant("db", new pg.Client()), { remedy: /pg\.Pool/ });
});

postgresTest("another node finishes for a killed coordinator", async (fixture) => {
  const { server, databases, balances, admin } = fixture;
  await using node = await createNode({ ...tcpNode("survivor"), log: () => {} });
  for (const it of databases) node.participant(it);
  const script = fileURLToPath(new URL("./doomed_coordinator.ts", import.meta.url));
  for (const [step, moved] of [["prepare", 0], ["commit", 10]] as const) {
    const args = [node.addresses[0], step, server.url("one"), server.url("two")];
    await using child = new Child(Deno.execPath(), ["run", "-A", "--no-check", script, ...args]);
    await child.event("stalled");
    await child.kill();
    // These statements wait for the locks of the prepared work.
    for (const name of ["one", "two"]) await admin("UPDATE accounts SET id = id", name);
    assert.deepEqual(await balances(), [100 - moved, 100, 100 + moved, 100]);
  }
});

postgresTest("a database and a session commit together, also after a deadlock", async (fixture) => {
  const { nodes, databases: [database], balances } = fixture;
  const wallet = defineSession("wallet", {
    version: 1,
    shards: 2,
    state: z.int(),
    methods: { add: { input: z.int(), output: z.int() } },
  });
  nodes[0].host(wallet, { create: () => 0, add: (amount, context) => context.state += amount });
  assert.equal(await nodes[1].session(wallet, "ada").add(0, { timeout: "80s" }), 0);
  const withdraw = (tx: TransactionBodyContext) => add(tx, database, 1, -40);
  const deposit = (tx: TransactionBodyContext) => tx.session(wallet, "ada").add(40);
  const holding = [Promise.withResolvers<void>(), Promise.withResolvers<void>()];
  const run = (i: number, [first, second]: ((tx: TransactionBodyContext) => Promise<unknown>)[]) =>
    nodes[0].transaction(async (tx) => {
      await first(tx);
      holding[i].resolve();
      await holding[1 - i].promise;
      await second(tx);
    }, patient);
  // The older one waits in the database and the younger one for the session, so neither is wounded.
  const older = run(0, [deposit, withdraw]);
  await holding[0].promise;
  await Promise.all([older, run(1, [withdraw, deposit])]);
  await assert.rejects(run(0, [deposit, withdraw]), /check constraint/);
  assert.deepEqual([(await balances())[0], await nodes[1].session(wallet, "ada").add(0)], [20, 80]);
});
