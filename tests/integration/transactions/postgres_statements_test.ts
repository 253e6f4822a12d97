/** Statements that end a PostgreSQL transaction, change its role, or cannot be prepared. */
import assert from "node:assert/strict";
import { add, connectAgain, patient, postgresTest } from "./postgres_fixture.ts";

const write = "UPDATE accounts SET balance = balance + 1";
const ending = [
  `BEGIN; ${write}; COMMIT;`,
  `BEGIN; ${write}; END;`,
  `${write}; END AND CHAIN`,
  "/* a /* nested */ comment */ COMMIT",
  `${write}; PREPARE TRANSACTION 'own'`,
  `SELECT 1; ROLLBACK; ${write}`,
  `SELECT 1; -- it's over\nABORT; BEGIN; ${write}; END`,
  // A commit that fails ends the transaction too.
  "INSERT INTO deferred VALUES (1), (1); END",
];

postgresTest("no script can commit a part of a transaction", async (fixture) => {
  const { nodes: [node], databases, balances, admin } = fixture;
  for (const name of ["one", "two"]) {
    await admin("CREATE TABLE deferred (id int UNIQUE DEFERRABLE INITIALLY DEFERRED)", name);
  }
  for (const database of databases) {
    for (const script of ending) {
      const run = node.transaction(async (tx) => {
        const db = await tx.use(database);
        await db.query(write);
        await assert.rejects(db.query(script), /cannot be ended by a statement/, script);
        await db.query(write).catch(() => {});
        throw new Error("out of stock");
      }, patient);
      await assert.rejects(run, /out of stock/);
      assert.deepEqual(await balances(), [100, 100, 100, 100], script);
    }
    const swallow = node.transaction(async (tx) => {
      await (await tx.use(database)).query(`${write}; END`).catch(() => {});
    }, patient);
    await assert.rejects(swallow, /cannot be ended by a statement/);
    await node.transaction(async (tx) => {
      const db = await tx.use(database);
      await db.query(`SAVEPOINT s; ${write}; ROLLBACK TO s; SELECT '; COMMIT'; CLOSE ALL`);
      await db.query("CREATE PROCEDURE p() LANGUAGE plpgsql AS $$ BEGIN NULL; COMMIT; END $$");
    }, patient);
  }
  assert.deepEqual(await admin("SELECT gid FROM pg_prepared_xacts"), []);
});

postgresTest("work under another role commits, and the pool keeps its role", async (fixture) => {
  const { nodes: [node], balances, admin } = fixture;
  await admin("CREATE ROLE tenant; CREATE ROLE app LOGIN IN ROLE tenant");
  const setUp = `GRANT ALL ON accounts TO tenant;
    CREATE FUNCTION check_role() RETURNS trigger LANGUAGE plpgsql
      AS $$ BEGIN ASSERT current_user = 'tenant'; RETURN NULL; END $$;
    CREATE CONSTRAINT TRIGGER checked AFTER UPDATE ON accounts INITIALLY DEFERRED
      FOR EACH ROW EXECUTE FUNCTION check_role()`;
  await admin(setUp, "one");
  // The second database also hides the functions that the participant can do without.
  await admin(
    `${setUp}; REVOKE ALL ON FUNCTION pg_control_system, pg_walfile_name FROM PUBLIC`,
    "two",
  );
  const databases = connectAgain(fixture, node, { user: "app", max: 1 });
  for (const statement of ["SET LOCAL ROLE tenant", "SET ROLE tenant", "SET LOCAL ROLE tenant"]) {
    await node.transaction(async (tx) => {
      for (const database of databases) {
        const db = await tx.use(database);
        assert.deepEqual((await db.query("SELECT current_user AS name")).rows, [{ name: "app" }]);
        await db.query(statement);
        await add(tx, database, 1, 1);
      }
    }, patient);
  }
  assert.deepEqual(await balances(), [103, 100, 103, 100]);
});

postgresTest("work that cannot be prepared aborts everywhere", async (fixture) => {
  const { nodes: [node], databases: [left, right], balances, admin } = fixture;
  const statements = ["CREATE TEMP TABLE t (n int)", "NOTIFY news", "LISTEN news"];
  for (const [first, second] of [[left, right], [right, left]]) {
    for (const statement of statements) {
      const run = node.transaction(async (tx) => {
        await add(tx, first, 1, 1);
        await (await tx.use(second)).query(statement);
      }, patient);
      await assert.rejects(run, { code: "0A000", message: /cannot PREPARE/ });
    }
  }
  // These statements wait for the locks of prepared work.
  for (const name of ["one", "two"]) await admin("UPDATE accounts SET id = id", name);
  assert.deepEqual(await balances(), [100, 100, 100, 100]);
});
