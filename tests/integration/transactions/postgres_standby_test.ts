/** Mirrors and participants whose address leads to a hot standby for a moment, with both drivers. */
import assert from "node:assert/strict";
import { connect, createServer } from "node:net";
import pg from "pg";
import postgres from "postgres";
import { z } from "zod";
import { defineSession } from "../../../mod.ts";
import { mirrorToPostgres } from "../../../postgres.ts";
import { waitFor } from "../../harness/wait.ts";
import { add, connectAgain, patient, postgresTest } from "./postgres_fixture.ts";

const item = defineSession("item", {
  version: 1,
  shards: 1,
  history: "1h",
  state: z.int(),
  methods: { touch: { input: z.void(), output: z.void() } },
});

/** Like a DNS name: a new `target` applies to new connections only. */
async function startRelay(stack, target) {
  const relay = { target, port: 0 };
  const sockets = [];
  const listener = createServer((client) => {
    const server = connect(relay.target.port, "127.0.0.1");
    sockets.push(client, server);
    client.on("error", () => server.destroy()).pipe(server);
    server.on("error", () => client.destroy()).pipe(client);
  });
  await new Promise((resolve) => listener.listen(0, "127.0.0.1", resolve));
  stack.defer(() => {
    for (const it of sockets) it.destroy();
    return new Promise((resolve) => listener.close(resolve));
  });
  relay.port = listener.address().port;
  return relay;
}

async function run(server, database, text) {
  const client = new pg.Client(server.url(database));
  await client.connect();
  return await client.query(text).then((it) => it.rows).finally(() => client.end());
}

/** Returns a mirror's steps for each database, on pools of one connection. */
function mirrorsAt({ server, stack }, port) {
  const pool = new pg.Pool({ connectionString: server.url("one", { port }), max: 1 });
  stack.defer(() => pool.end());
  const sql = postgres(server.url("two", { port }), { max: 1, backoff: () => 0.05 });
  stack.defer(() => sql.end());
  const context = {
    listing: "new",
    epoch: 1,
    isFromStart: true,
    handled: () => ({ counts: [0], isListed: false, setAside: [] }),
    clusterId: () => "c",
    signal: new AbortController().signal,
  };
  const changes = [{ key: "a", state: 1, position: 1, shard: 0, time: new Date() }];
  return Object.entries({ one: pool, two: sql }).map(([database, client]) => {
    const follow = (_type, _name, handle, { onListed }) => ({
      database,
      write: () => handle(changes, context),
      sweep: () => onListed(context),
    });
    return mirrorToPostgres({ follow }, item, client);
  });
}

postgresTest(
  "connections to a standby are dropped, and a promoted one is used",
  async (fixture) => {
    const { server, stack, nodes: [node] } = fixture;
    const replica = stack.use(await server.startHotStandby());
    const successor = stack.use(await server.startHotStandby());
    const relay = await startRelay(stack, server);
    const databases = connectAgain(fixture, node, { port: relay.port, max: 1 });
    const mirrors = mirrorsAt(fixture, relay.port);
    const addTen = (database) => node.transaction((tx) => add(tx, database, 1, 10), patient);
    for (const it of databases) await node.transaction((tx) => add(tx, it, 2, 0), patient);

    const refusal = /read-only|standby|recovery/;
    const refuses = (work) =>
      waitFor("a refusal", () => work().then(() => false, (error) => refusal.test(error.message)));
    relay.target = replica;
    await server.restart();
    for (const it of databases) {
      await refuses(() => it.listPrepared());
      await refuses(() => addTen(it));
    }
    for (const it of mirrors) await refuses(it.write);

    await run(successor, "postgres", "SELECT pg_promote()");
    relay.target = successor;
    for (const it of databases) await waitFor("a commit", () => addTen(it));
    for (const { database, write } of mirrors) {
      await write();
      assert.deepEqual(await run(successor, database, "SELECT key FROM item"), [{ key: "a" }]);
      const [{ balance }] = await run(
        successor,
        database,
        "SELECT balance FROM accounts WHERE id = 1",
      );
      assert.equal(balance, 110);
    }
  },
);

postgresTest("a sweep outlasts the database's statement_timeout", async (fixture) => {
  const { server, admin } = fixture;
  for (const it of ["one", "two"]) await admin(`ALTER DATABASE ${it} SET statement_timeout = 300`);
  for (const { database, write, sweep } of mirrorsAt(fixture, server.port)) {
    await write();
    await admin(
      `SET statement_timeout = 0;
      INSERT INTO item VALUES ('stale', '0', now(), 'earlier');
      CREATE FUNCTION audit() RETURNS trigger LANGUAGE plpgsql
        AS 'BEGIN PERFORM pg_sleep(0.4); RETURN OLD; END';
      CREATE TRIGGER audit AFTER DELETE ON item FOR EACH ROW EXECUTE FUNCTION audit()`,
      database,
    );
    await sweep();
    assert.deepEqual(await admin("SELECT key FROM item", database), [{ key: "a" }]);
  }
});
