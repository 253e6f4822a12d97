/** PostgreSQL's client in bench/mixed.ts: prepared statements on 16 pipelined connections. */
import postgres from "postgres";
import { programArgument, serveCommands } from "../lib/program.ts";
import {
  fieldCount,
  mixedCommands,
  pageSize,
  type RecordId,
  type RecordStore,
} from "./mixed_load.ts";

const { port, records } = programArgument<{ port: number; records: number }>();
const sql = postgres({ host: "127.0.0.1", port, user: "bench", database: "postgres", max: 16 });
const query = (statement: string, ...values: (string | number)[]): Promise<RecordId[]> =>
  sql.unsafe<RecordId[]>(statement, values, { prepare: true });

const columns = Array.from({ length: fieldCount }, (_, at) => `f${at} text`);
await query(`CREATE TABLE records (at int PRIMARY KEY, owner int, ${columns})`);
await query("CREATE INDEX ON records (owner, at)");
const insert = `INSERT INTO records VALUES ($1, $2, ${columns.map((_, at) => `$${at + 3}`)})`;
const page = `SELECT * FROM records WHERE owner = $1 ORDER BY at DESC LIMIT ${pageSize}`;
const store: RecordStore = {
  put: ({ at, owner }, fields) => query(insert, at, owner, ...fields),
  set: ({ at }, field, text) => query(`UPDATE records SET f${field} = $1 WHERE at = $2`, text, at),
  read: async ({ at }) => (await query("SELECT * FROM records WHERE at = $1", at))[0],
  page: (owner) => query(page, owner),
};
await serveCommands("", mixedCommands(store, records));
await sql.end();
