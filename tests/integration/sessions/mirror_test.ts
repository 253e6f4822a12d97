// The mirror of a session type in a real PostgreSQL, through both drivers.
import assert from "node:assert/strict";
import { isDeepStrictEqual } from "node:util";
import pg from "pg";
import postgres from "postgres";
import { z } from "zod";
import { defineSession } from "../../../mod.ts";
import { shards as shardRuntime } from "../../../plugins/data/shards/contract.ts";
import { mirrorToPostgres } from "../../../postgres.ts";
import { createTestCluster } from "../../../testing.ts";
import { waitFor } from "../../harness/wait.ts";
import { postgresTest } from "../transactions/postgres_fixture.ts";

const itemParts = {
  version: 1,
  shards: 3,
  history: "1h",
  state: z.unknown(),
  methods: {
    put: { input: z.unknown(), output: z.void() },
    remove: { input: z.void(), output: z.void() },
  },
};
const item = defineSession("item", itemParts);

const hostItems = (node, type = item) =>
  node.host(type, {
    create: () => 0,
    put: (state, context) => void (context.state = state),
    remove: (_, context) => context.delete(),
  }).whenReady();

function clientsOf({ server, stack }) {
  const pool = new pg.Pool({ connectionString: server.url("one") });
  stack.defer(() => pool.end());
  const sql = postgres(server.url("two"), { backoff: () => 0.05 });
  stack.defer(() => sql.end());
  return { one: pool, two: sql };
}

const rowsOf = async ({ admin }, database) =>
  Object.fromEntries(
    (await admin("SELECT key, state FROM item", database)).map((it) => [it.key, it.state]),
  );

postgresTest(
  "a mirror equals a listing after a restart, a lost table and lost writes",
  async (fixture) => {
    const { server, stack, nodes, admin } = fixture;
    const [node] = nodes;
    const clients = clientsOf(fixture);
    await hostItems(node);
    const change = async (round) => {
      for (let at = 0; at < 10; at++) await node.session(item, `k${5 * round + at}`).put({ round });
      await node.session(item, `k${5 * round}`).remove();
    };
    const untilEqual = async (what) => {
      const listed = Object.fromEntries(
        await Array.fromAsync(node.sessions(item).list(), (it) => [it.key, it.state]),
      );
      for (const name of Object.keys(clients)) {
        await waitFor(
          `${name} after ${what}`,
          async () => isDeepStrictEqual(await rowsOf(fixture, name).catch(() => {}), listed),
        );
      }
    };
    await change(0);
    const startMirrors = () =>
      Object.entries(clients).flatMap(([name, client]) =>
        nodes.map((it) => stack.use(mirrorToPostgres(it, item, client, { name })))
      );
    let mirrors = startMirrors();
    const whileStopped = async (damage) => {
      await Promise.all(mirrors.map((it) => it[Symbol.asyncDispose]()));
      await damage();
      mirrors = startMirrors();
    };
    await untilEqual("the start");
    await Promise.all([change(1), server.restart()]);
    await untilEqual("a restart");
    await admin("DROP TABLE item", "one");
    await admin("TRUNCATE item", "two");
    await change(2);
    await untilEqual("the loss of its table");
    await server.createStandby();
    await change(3);
    await untilEqual("more changes");
    await server.failOver();
    await change(4);
    await untilEqual("a failover");
    await waitFor("the end of the listing", async () => {
      const [{ progress }] = await admin("SELECT progress FROM mycnet_mirrors", "one");
      return JSON.parse(progress).isListed;
    });
    const listings = () => admin("SELECT DISTINCT listing FROM item", "one");
    const before = await listings();
    await whileStopped(() => server.createStandby());
    await change(5);
    await untilEqual("a backup");
    assert.deepEqual(await listings(), before, "an intact table is not filled again");
    await whileStopped(() => server.failOver());
    await untilEqual("a restore while it was stopped");
    await whileStopped(async () => {
      await admin("DELETE FROM item", "one");
      await admin("TRUNCATE item", "two");
    });
    await untilEqual("the loss of its rows while it was stopped");
  },
);

postgresTest(
  "a mirror stores any text, and ignores repeats and former writers",
  async (fixture) => {
    for (const [database, client] of Object.entries(clientsOf(fixture))) {
      let handle;
      mirrorToPostgres({ follow: (_type, _name, handler) => handle = handler }, item, client);
      const handled = () => ({ counts: [0], isListed: false });
      const context = {
        listing: "l",
        isFromStart: true,
        handled,
        clusterId: () => "c",
        signal: new AbortController().signal,
      };
      const write = (key, state, position, epoch = 2) =>
        handle([{ key, state, position, shard: 0, time: new Date() }], { ...context, epoch });
      const text = `'); DROP TABLE item; -- \\u0000 "$1" 😀`;
      await write(text, {
        text,
        "\0": "a\0\ud800",
        more: [new Date(0), 1n, NaN, Uint8Array.of(1), new Set([1])],
      }, 1);
      await write("\0", null, 2);
      await write("\ufffd0", 1, 3);
      await write("gone", 1, 4);
      await write("gone", undefined, 5);
      await write("gone", 1, 4, 3);
      await assert.rejects(write("late", 1, 6), /belongs to a later consumer/);
      assert.deepEqual(await rowsOf(fixture, database), {
        [text]: {
          text,
          "\ufffd": "a\ufffd\ufffd",
          more: ["1970-01-01T00:00:00.000Z", "1", "NaN", "AQ==", [1]],
        },
        "\ufffd0": null,
        "\ufffd\ufffd0": 1,
      });
    }
  },
);

postgresTest("a mirror goes past refused rows, and has one cluster", async (fixture) => {
  const { stack, nodes: [node], admin } = fixture;
  const clients = Object.entries(clientsOf(fixture));
  const put = (key, state) => node.session(item, key).put(state);
  const inBoth = (text) => Promise.all(clients.map(([name]) => admin(text, name)));
  const untilRows = (rows) =>
    Promise.all(clients.map(([name]) =>
      waitFor(
        `${name} to have ${JSON.stringify(rows)}`,
        async () => isDeepStrictEqual(await rowsOf(fixture, name).catch(() => {}), rows),
      )
    ));
  const healthOf = async (it) => JSON.stringify(await it.health());
  const mirror = (it, options = {}) =>
    clients.map(([name, client]) =>
      stack.use(mirrorToPostgres(it, item, client, { name, ...options }))
    );
  await hostItems(node);
  await put("a", 1);
  await put("b", 2);
  mirror(node);
  await untilRows({ a: 1, b: 2 });
  await inBoth(`CREATE UNIQUE INDEX ON item (state);
    ALTER TABLE item ADD CONSTRAINT lucky CHECK (state <> '13')`);
  const long = crypto.getRandomValues(new Uint8Array(3000)).toBase64();
  const states = { a: 2, b: 1, long, unlucky: 13, c: 3, d: 4 };
  await node.sessions(item).importMany(
    Object.entries(states).map(([key, state]) => ({ key, state })),
    { overwrite: true },
  );
  await untilRows({ a: 2, b: 1, c: 3, d: 4 });
  await waitFor("a report", async () => /2 keys are set aside/.test(await healthOf(node)));
  await inBoth("ALTER TABLE item DROP CONSTRAINT lucky");
  await put("long", 5);
  await untilRows({ ...states, long: 5 });
  await waitFor("good health", async () => !/consumer/.test(await healthOf(node)));

  const [other] = stack.use(await createTestCluster(1)).nodes;
  await hostItems(other);
  await other.session(item, "z").put(26);
  const refused = mirror(other);
  await waitFor("a refusal", async () => /fails/.test(await healthOf(other)));
  await put("long", 6);
  await untilRows({ ...states, long: 6 });
  await Promise.all(refused.map((it) => it[Symbol.asyncDispose]()));
  const [{ progress }] = await admin("SELECT progress FROM mycnet_mirrors", "one");
  mirror(other, { takeOverFrom: JSON.parse(progress).cluster });
  await untilRows({ z: 26 });
  await put("late", 7);
  await waitFor("the former owner's refusal", async () => /fails/.test(await healthOf(node)));
  await untilRows({ z: 26 });
});

postgresTest("a mirror tells a refused row from an outage, also in a repeat", async (fixture) => {
  for (const [database, client] of Object.entries(clientsOf(fixture))) {
    let handle;
    mirrorToPostgres({ follow: (_type, _name, handler) => handle = handler }, item, client);
    const write = async (states, firstPosition, cluster = "c") => {
      const keys = [];
      const changes = Object.entries(states).map(([key, state], at) => (
        { key, state, position: firstPosition + at, shard: 0, time: new Date() }
      ));
      await handle(changes, {
        listing: "l",
        isFromStart: true,
        epoch: 1,
        signal: new AbortController().signal,
        handled: () => ({ counts: [0], isListed: false }),
        clusterId: () => cluster,
        setAside: (key) => keys.push(key),
      });
      return keys;
    };
    await write({ a: 1 }, 1, "unknown to release 6");
    await fixture.admin(
      `UPDATE mycnet_mirrors SET progress = (progress::jsonb - 'cluster' - 'refused')::text;
       ALTER TABLE item ADD UNIQUE (state) DEFERRABLE INITIALLY DEFERRED;
       CREATE FUNCTION fail() RETURNS trigger LANGUAGE plpgsql AS
         $$ BEGIN RAISE USING ERRCODE = NEW.state #>> '{}'; END $$;
       CREATE TRIGGER fail BEFORE INSERT ON item FOR EACH ROW WHEN (NEW.key = 'error')
         EXECUTE FUNCTION fail()`,
      database,
    );
    assert.deepEqual(await write({ b: 1, c: 3 }, 2), ["b"]);
    assert.deepEqual(await write({ b: 1, c: 3 }, 2), ["b"]);
    // A lock timeout, a deadlock, a full disk, and too many connections.
    for (const code of ["55P03", "40P01", "53100", "53300"]) {
      await assert.rejects(write({ error: code }, 4), (it) => {
        assert.deepEqual([it.cause?.code, it.details], [code, { reason: "outage" }]);
        return true;
      });
    }
    assert.deepEqual(await write({ error: "P0001" }, 4), ["error"]);
    await assert.rejects(write({ d: 4 }, 5, "other"), /another cluster.*takeOverFrom: "c"/);
    assert.deepEqual(await rowsOf(fixture, database), { a: 1, c: 3 });
  }
});

/** Starts a mirror of one shard, and returns what drives it. */
async function startMirror(fixture, database) {
  const { stack, nodes: [node], admin } = fixture;
  const single = defineSession("item", { ...itemParts, shards: 1 });
  await hostItems(node, single);
  stack.use(mirrorToPostgres(node, single, clientsOf(fixture)[database]));
  const { open } = node.get(shardRuntime);
  return {
    ask: async (request, input) => (await open("item")).ask(0, request, input),
    run: (text) => admin(text, database),
    store: (states) =>
      node.sessions(single).importMany(
        Object.entries(states).map(([key, state]) => ({ key, state })),
        { overwrite: true },
      ),
    untilRows: (rows) =>
      waitFor(
        "the expected rows",
        async () => isDeepStrictEqual(await rowsOf(fixture, database).catch(() => {}), rows),
      ),
  };
}

postgresTest("a new listing keeps the earlier row of a refused key", async (fixture) => {
  const { run, store, untilRows } = await startMirror(fixture, "one");
  await store({ a: 1 });
  await untilRows({ a: 1 });
  await run(`ALTER TABLE item ADD CHECK (state <> '13');
    CREATE TABLE comments (key text REFERENCES item ON DELETE CASCADE);
    INSERT INTO comments VALUES ('a');
    INSERT INTO item VALUES ('stale', '0', now(), 'earlier')`);
  // It gives the table a new file, so the mirror lists again.
  await run("VACUUM FULL item");
  await store({ a: 13, b: 2 });
  await untilRows({ a: 1, b: 2 });
  assert.deepEqual(await run("SELECT key FROM comments"), [{ key: "a" }]);
});

postgresTest("a listing gets past more conflicts than it can set aside", async (fixture) => {
  const { run, store, untilRows } = await startMirror(fixture, "two");
  const ranksFrom = (first) =>
    Object.fromEntries(Array.from({ length: 110 }, (_, at) => [`k${1000 + at}`, first + at]));
  await store(ranksFrom(0));
  await untilRows(ranksFrom(0));
  await run("CREATE UNIQUE INDEX ON item (state)");
  await run("VACUUM FULL item");
  await store(ranksFrom(1));
  await untilRows(ranksFrom(1));
});

postgresTest("a row displaces only the rows that it conflicts with", async (fixture) => {
  const { run, store, untilRows } = await startMirror(fixture, "one");
  const before = { a: [1, 1], b: [2, 2], c: [3, 3], d: [4, 4] };
  await store(before);
  await untilRows(before);
  await run(`CREATE UNIQUE INDEX ON item ((state->0)); CREATE UNIQUE INDEX ON item ((state->1));
    ALTER TABLE item ADD CHECK (state <> '13')`);
  await store({ a: 13, b: 13, c: 13, d: [1, 3] });
  await untilRows({ b: [2, 2], d: [1, 3] });
});

postgresTest("a mirror waits for a user's lock, and sets nothing aside", async (fixture) => {
  const { run, store, untilRows } = await startMirror(fixture, "two");
  await store({ a: 1 });
  await untilRows({ a: 1 });
  const user = new pg.Client(fixture.server.url("two"));
  await user.connect();
  fixture.stack.defer(() => user.end());
  await user.query("BEGIN; LOCK TABLE item");
  await store({ a: 2, b: 3 });
  const waits = "SELECT 1 FROM pg_locks WHERE NOT granted";
  await waitFor("the mirror to wait", async () => (await run(waits)).length > 0);
  await user.query("COMMIT");
  await untilRows({ a: 2, b: 3 });
  const [{ progress }] = await run("SELECT progress FROM mycnet_mirrors");
  assert.deepEqual(JSON.parse(progress).refused, []);
});

const name = "postgres.item";
const failureOf = async (ask) => (await ask("historyStatus", null)).consumers[0].failure;

postgresTest(
  "a listing deletes the rows around those that a foreign key holds",
  async (fixture) => {
    const { run, store, untilRows, ask } = await startMirror(fixture, "two");
    await store({ a: 1 });
    await untilRows({ a: 1 });
    await run(`CREATE TABLE notes (key text REFERENCES item);
    INSERT INTO item SELECT n, '0', now(), 'earlier' FROM generate_series(1000, 2200) n;
    INSERT INTO notes SELECT generate_series(1000, 1100)`);
    await run("VACUUM FULL item");
    await store({ a: 2 });
    const held = Array.from({ length: 101 }, (_, at) => [1000 + at, 0]);
    await untilRows({ a: 2, ...Object.fromEntries(held) });
    await waitFor("the row beyond the limit", async () => /"1100"/.test(await failureOf(ask)));
    const keys = await ask("keysSetAside", { name });
    assert.deepEqual([keys.length, keys[0].key], [100, "1000"]);
    assert.match(keys[0].reason, /foreign key/);
    await run("DELETE FROM notes");
    await store({ a: 3 });
    await untilRows({ a: 3 });
  },
);

postgresTest("a listing keeps the row of a key that an operator has set aside", async (fixture) => {
  const { run, store, untilRows, ask } = await startMirror(fixture, "one");
  await store({ a: 1 });
  await untilRows({ a: 1 });
  await run(`CREATE FUNCTION fail() RETURNS trigger LANGUAGE plpgsql AS
      $$ BEGIN RAISE USING ERRCODE = 'U0001'; END $$;
    CREATE TRIGGER fail BEFORE INSERT ON item FOR EACH ROW WHEN (NEW.key = 'a')
      EXECUTE FUNCTION fail();
    INSERT INTO item VALUES ('stale', '0', now(), 'earlier')`);
  await run("VACUUM FULL item");
  await store({ b: 2 });
  await waitFor("the key's failure", async () => /at the key "a"/.test(await failureOf(ask)));
  await ask("setAside", { name, key: "a" });
  await untilRows({ a: 1, b: 2 });
});
