/**
 * PostgreSQL: a primary and a synchronous standby. A transfer is a serializable transaction of two
 * prepared `UPDATE` statements, which is repeated after a serialization failure or a deadlock.
 * The callers share 16 connections.
 */
import { execFileSync, spawn } from "node:child_process";
import { chownSync, readdirSync } from "node:fs";
import process from "node:process";
import { setTimeout } from "node:timers/promises";
import pg from "pg";
import { argument, fail, importSessions, serve } from "./serve.mjs";

const { folder, ports: [primary, standby], hasStandby = true, sharedBuffers = "128MB" } = argument;
const root = "/usr/lib/postgresql";
const programs = `${root}/${readdirSync(root).sort().at(-1)}/bin`;
/** PostgreSQL refuses to run as root. */
const nobody = process.getuid() === 0 ? ["--reuid=65534", "--regid=65534", "--clear-groups"] : [];
if (nobody.length > 0) chownSync(folder, 65534, 65534);
const command = (program, ...args) => [
  "setpriv",
  [...nobody, "--pdeathsig", "KILL", `${programs}/${program}`, ...args],
  { cwd: folder, stdio: "ignore" },
];
const start = (data, port) =>
  spawn(...command(
    "postgres",
    ...["-D", data, "-p", port, "-h", "127.0.0.1", "-k", "", "-B", sharedBuffers],
    ...hasStandby ? ["-c", "synchronous_standby_names=*"] : [],
  )).on("error", fail);

execFileSync(...command("initdb", "-D", "primary", "-U", "bench", "-A", "trust", "--no-locale"));
const servers = [start("primary", primary)];
const url = `postgres://bench@127.0.0.1:${primary}/postgres`;
const pool = new pg.Pool({ connectionString: url, max: 16 }).on(
  "error",
  () => {},
);
while (!await pool.query("SELECT").catch(() => false)) await setTimeout(100);
if (hasStandby) {
  execFileSync(...command("pg_basebackup", "-d", url, "-D", "standby", "-c", "fast", "-R"));
  servers.push(start("standby", standby));
}
await pool.query(`
  CREATE TABLE accounts (id int PRIMARY KEY, balance bigint NOT NULL) WITH (fillfactor = 70);
  INSERT INTO accounts SELECT generate_series(0, 9999), 0;
  ANALYZE accounts`);

const text = "UPDATE accounts SET balance = balance + $2 WHERE id = $1 RETURNING balance";

async function transfer() {
  const [from, to] = [0, 1].map(() => Math.floor(Math.random() * 10_000));
  const client = await pool.connect();
  while (true) {
    try {
      await client.query("BEGIN ISOLATION LEVEL SERIALIZABLE");
      await client.query({ name: "add", text, values: [from, -1] });
      await client.query({ name: "add", text, values: [to, 1] });
      await client.query("COMMIT");
      return client.release();
    } catch (error) {
      if (!["40001", "40P01"].includes(error.code)) throw error;
      await client.query("ROLLBACK");
    }
  }
}

let wideRows = 0;

/** Adds to the balance of a random row of 200 bytes. */
function update() {
  const text = "UPDATE wide SET balance = balance + 1 WHERE key = $1 RETURNING balance";
  const values = [`key-${Math.floor(Math.random() * wideRows)}`];
  return pool.query({ name: "update", text, values });
}

let tickets = 0;
const below = (count) => Math.floor(Math.random() * count);
const prepared = (name, text, valuesOf) => (done) =>
  void pool.query({ name, text, values: valuesOf() }).then(done, fail);

await serve(
  {
    postgresToggle: prepared(
      "toggle",
      "UPDATE tickets SET status = CASE status WHEN 'open' THEN 'closed' ELSE 'open' END WHERE key = $1",
      () => [`key-${below(tickets)}`],
    ),
    postgresPage: prepared(
      "page",
      "SELECT * FROM tickets WHERE owner = $1 AND status = 'open' ORDER BY opened_at DESC LIMIT 20",
      () => [`owner-${below(tickets / 100)}`],
    ),
    postgresLookUp: prepared(
      "lookUp",
      "SELECT * FROM tickets WHERE reference = $1",
      () => [`reference-${below(tickets)}`],
    ),
    postgres: (done) => void transfer().then(done, fail),
    update: (done) => void update().then(done, fail),
  },
  () => servers.forEach((it) => it.kill("SIGQUIT")),
  {
    async grow(rows) {
      await pool.query(`
        CREATE TABLE IF NOT EXISTS wide (key text PRIMARY KEY, balance bigint, notes text)
          WITH (fillfactor = 90);
        INSERT INTO wide SELECT 'key-' || n, 0, repeat(md5(n::text), 6)
          FROM generate_series(${wideRows}, ${rows - 1}) n`);
      wideRows = rows;
      for (const it of ["VACUUM ANALYZE wide", "CHECKPOINT"]) {
        await pool.query(it);
      }
    },
    async fillTickets(rows) {
      tickets = rows;
      await pool.query(`
        CREATE TABLE tickets (
          key text PRIMARY KEY, owner text, status text, opened_at bigint, reference text,
          views bigint, notes text
        ) WITH (fillfactor = 90);
        INSERT INTO tickets SELECT 'key-' || n, 'owner-' || n % ${Math.ceil(rows / 100)},
          CASE WHEN random() < 0.5 THEN 'open' ELSE 'closed' END, n, 'reference-' || n, 0,
          repeat(md5(n::text), 3)
          FROM generate_series(0, ${rows - 1}) n;
        CREATE INDEX ON tickets (owner, status, opened_at);
        CREATE UNIQUE INDEX ON tickets (reference)`);
      for (const it of ["VACUUM ANALYZE tickets", "CHECKPOINT"]) await pool.query(it);
    },
    async fill(path) {
      await pool.query(
        "DROP TABLE accounts; CREATE TABLE sessions (key text PRIMARY KEY, state text)",
      );
      const insert = "INSERT INTO sessions SELECT * FROM unnest($1::text[], $2::text[])";
      await importSessions(
        path,
        (rows) => pool.query(insert, [0, 1].map((at) => rows.map((it) => it[at]))),
      );
      for (const it of ["VACUUM sessions", "CHECKPOINT"]) await pool.query(it);
    },
    /** Makes the empty database that `restore` fills. */
    async createTarget() {
      await pool.query("CREATE DATABASE postgres2");
    },
    /** Removes it, so that its unwritten pages do not slow the other side down. */
    async dropTarget() {
      await pool.query("DROP DATABASE postgres2");
    },
    backup: () => void execFileSync(...command("pg_dump", "-Fc", "-f", "dump", url)),
    restore: () => void execFileSync(...command("pg_restore", "-d", `${url}2`, "dump")),
  },
);
