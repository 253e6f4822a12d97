import assert from "node:assert/strict";
import { DatabaseSync } from "node:sqlite";
import { showsDamage, sqliteFaultOf } from "./sqlite_errors.ts";

Deno.test("SQLite's errors have the same fault from exec and from a statement", () => {
  using database = new DatabaseSync(":memory:");
  database.exec(
    "CREATE TABLE a (x PRIMARY KEY); INSERT INTO a VALUES (1); PRAGMA max_page_count=5",
  );
  const faults = {
    "SELECT * FROM b": "mismatch",
    "SELECT y FROM a": "mismatch",
    "CREATE TABLE a (x)": "mismatch",
    "INSERT INTO a VALUES (1)": "mismatch",
    "INSERT INTO a VALUES (zeroblob(100000))": undefined,
    "SELECT json('{')": undefined,
    "COMMIT": undefined,
  };
  for (const [sql, fault] of Object.entries(faults)) {
    const hasFault = (error) => sqliteFaultOf(error) === fault && !showsDamage(error, "user");
    assert.throws(() => database.exec(sql), hasFault, sql);
    assert.throws(() => database.prepare(sql).all(), hasFault, sql);
  }
  assert.throws(() => database.prepare("SELECT 1 << 62").all(), (it) => showsDamage(it));
});

Deno.test("the code decides, whatever a path in the message says", () => {
  const failure = (errcode) =>
    new Error("/malformed/UNIQUE.db cannot be written", { cause: { errcode } });
  for (const errcode of [5, 10, 13]) assert.equal(showsDamage(failure(errcode)), false);
  for (const errcode of [11, 26, 522, 779]) assert.equal(showsDamage(failure(errcode)), true);
});
