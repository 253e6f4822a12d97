/** Poolers, deadlocks across participants, and a PostgreSQL server that does not respond. */
import assert from "node:assert/strict";
import { z } from "zod";
import { defineSession, type TransactionBodyContext } from "../../../mod.ts";
import { postgresParticipant } from "../../../postgres.ts";
import { pgbouncerMissing, startPgbouncer } from "../../harness/pgbouncer.ts";
import { waitFor } from "../../harness/wait.ts";
import { HangingProxy } from "./hanging_proxy.ts";
import { add, connect, connectAgain, patient, postgresTest } from "./postgres_fixture.ts";

/** With these, no timeout ends a stall before the transaction fails. */
const noLockTimeout = { isolation: "read committed", lockTimeout: "5m" } as const;

postgresTest("transactions on one row commit behind PgBouncer", async (fixture) => {
  const port = await startPgbouncer(fixture.stack, fixture.server, 3);
  const options = { ...noLockTimeout, port, max: 10 };
  const clients = fixture.nodes.map((it) => connectAgain(fixture, it, options));
  for (const driver of [0, 1]) {
    await Promise.all(
      Array.from(
        { length: 40 },
        (_, i) =>
          fixture.nodes[i % 2].transaction((tx) => add(tx, clients[i % 2][driver], 1, 1), {
            timeout: "40s",
            attempts: 1,
          }),
      ),
    );
  }
  assert.deepEqual(await fixture.balances(), [140, 100, 140, 100]);
}, pgbouncerMissing);

postgresTest("transactions that lock in opposite orders all commit", async (fixture) => {
  const { nodes, balances } = fixture;
  const till = defineSession("till", {
    version: 1,
    shards: 1,
    state: z.int(),
    methods: { add: { input: z.int(), output: z.int() } },
  });
  nodes[0].host(till, { create: () => 0, add: (amount, context) => context.state += amount });
  await nodes[1].session(till, "shop").add(0, { timeout: "80s" });
  const clients = nodes.map((it) => connectAgain(fixture, it, { ...noLockTimeout, max: 12 }));
  const step = (tx: TransactionBodyContext, node: number, at: number) =>
    at === 2 ? tx.session(till, "shop").add(1) : add(tx, clients[node][at], 1, 1);
  // A session with each driver, then both databases.
  for (const pair of [[0, 2], [1, 2], [0, 1]]) {
    await Promise.all(Array.from({ length: 20 }, (_, i) =>
      nodes[i % 2].transaction(async (tx) => {
        for (const at of i % 4 < 2 ? pair : pair.toReversed()) await step(tx, i % 2, at);
      }, { timeout: "40s" })));
  }
  assert.deepEqual(await balances(), [140, 100, 140, 100]);
  assert.equal(await nodes[0].session(till, "shop").add(0), 40);
});

postgresTest("a deadlock over the last connection is broken for the older one", async (fixture) => {
  const { nodes: [node] } = fixture;
  const [left, right] = connectAgain(fixture, node, { ...noLockTimeout, max: 1 });
  const holding = [Promise.withResolvers<void>(), Promise.withResolvers<void>()];
  const run = (i: number, first: typeof left, second: typeof left) =>
    node.transaction(async (tx) => {
      await add(tx, first, 1, 1);
      holding[i].resolve();
      await holding[1 - i].promise;
      await add(tx, second, 1, 1);
      return tx.attempt;
    }, patient);
  const older = run(0, left, right);
  await holding[0].promise;
  const [attempts] = await Promise.all([older, run(1, right, left)]);
  assert.equal(attempts, 1);
});

postgresTest("an abort ends the statement that is running", async (fixture) => {
  const { nodes: [node], databases, admin } = fixture;
  for (const [i, database] of databases.entries()) {
    const stop = new AbortController();
    const run = node.transaction(async (tx) => {
      await add(tx, database, 1, 1);
      await (await tx.use(database)).query("SELECT pg_sleep(300)");
    }, { timeout: "5m", signal: stop.signal });
    const sleeping = "SELECT FROM pg_stat_activity WHERE wait_event = 'PgSleep'";
    await waitFor("the statement to run", async () => (await admin(sleeping)).length > 0);
    stop.abort();
    await assert.rejects(run, { code: "aborted" });
    await admin("SET lock_timeout = '30s'; UPDATE accounts SET id = id", ["one", "two"][i]);
  }
});

postgresTest("a statement without a response costs no connection or lock", async (fixture) => {
  const { nodes: [node], stack, server, balances } = fixture;
  const proxies = [await HangingProxy.to(server.port), await HangingProxy.to(server.port)];
  await Promise.all(proxies.map(async (proxy, i) => {
    const ports = [server.port, server.port].with(i, stack.use(proxy).port);
    const urls = ["one", "two"].map((it, at) => server.url(it, { port: ports[at] }));
    const database = connect(stack, urls, { max: 1, prefix: "proxied-" })[i];
    stack.use(node.participant(database));
    const stop = new AbortController();
    void proxy.hangAt("PREPARE TRANSACTION").then(() => stop.abort());
    const run = node.transaction((tx) => add(tx, database, 1, 50), {
      timeout: "5m",
      signal: stop.signal,
    });
    await assert.rejects(run, { code: "aborted" });
    await node.transaction((tx) => add(tx, database, 1, 1), { ...patient, timeout: "40s" });
    // Recovery takes the only connection.
    await proxy.hangAt("pg_prepared_xacts");
    await node.transaction((tx) => add(tx, database, 1, 1), patient);
  }));
  assert.deepEqual(await balances(), [102, 100, 102, 100]);
});

Deno.test("the waits for a connection of a pool that hangs are bounded", async () => {
  const connection = Promise.withResolvers<never>();
  const pool = { totalCount: 0, connect: () => connection.promise, query: () => assert.fail() };
  const database = postgresParticipant("db", pool);
  const waits = Array.from({ length: 10_000 }, () => database.listPrepared());
  await assert.rejects(async () => await database.listPrepared(), { code: "overloaded" });
  connection.reject(new Error("refused"));
  await Promise.allSettled(waits);
  await assert.rejects(async () => await database.listPrepared(), /refused/);
});
