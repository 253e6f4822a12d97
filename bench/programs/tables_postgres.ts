/** PostgreSQL's client in bench/tables.ts: prepared statements on 16 pipelined connections. */
import postgres from "postgres";
import { programArgument, serveCommands } from "../lib/program.ts";
import { tableCommands, type TableStore } from "./tables_load.ts";

const insertedRows = 1000;

const { port, tickets } = programArgument<{ port: number; tickets: number }>();
const sql = postgres({ host: "127.0.0.1", port, user: "bench", database: "postgres", max: 16 });
await sql`CREATE TABLE documents (key text PRIMARY KEY, views int, invoices jsonb)`;
await sql`CREATE TABLE tickets (
  key text PRIMARY KEY, owner int, title text, body text, views bigint, "openedAt" timestamptz
)`;
await sql`CREATE INDEX ON tickets (owner, "openedAt")`;

const withPrefix = (prefix: string) => sql`key >= ${prefix} AND key < ${`${prefix}~`}`;
const store: TableStore = {
  putAccount: (key, { views, invoices }) =>
    sql`INSERT INTO documents VALUES (${key}, ${views}, ${sql.json(invoices)})
      ON CONFLICT (key) DO UPDATE SET views = excluded.views, invoices = excluded.invoices`,
  getAccount: (key) => sql`SELECT * FROM documents WHERE key = ${key}`,
  setViews: (key, views) =>
    sql`UPDATE documents SET views = ${views} WHERE key = ${key} RETURNING *`,
  async addTickets(added) {
    const rows = added.map(({ key, state }) => ({ key, ...state }));
    for (let at = 0; at < rows.length; at += insertedRows) {
      await sql`INSERT INTO tickets ${sql(rows.slice(at, at + insertedRows))}`;
    }
    await sql`VACUUM ANALYZE tickets`;
  },
  getTickets: (keys) => sql`SELECT * FROM tickets WHERE key = ANY(${keys})`,
  page: (owner) =>
    sql`SELECT * FROM tickets WHERE owner = ${owner} ORDER BY "openedAt" DESC LIMIT 20`,
  count: () => sql`SELECT count(*) FROM tickets`,
  view: (key) => sql`UPDATE tickets SET views = ${Date.now()} WHERE key = ${key} RETURNING *`,
  list: (prefix) => sql`SELECT * FROM tickets WHERE ${withPrefix(prefix)} ORDER BY key`,
  async scan() {
    for await (const _ of sql`SELECT * FROM tickets`.cursor(1000));
  },
  updateMany: (prefix) => sql`UPDATE tickets SET views = views + 1 WHERE ${withPrefix(prefix)}`,
  deleteMany: (prefix) => sql`DELETE FROM tickets WHERE ${withPrefix(prefix)}`,
};
await serveCommands("", tableCommands(store, tickets));
await sql.end();
