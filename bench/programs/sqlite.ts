/** A node that serves SQLite with or without a region, holds the backup, or calls. */
import loadSqlite from "@sqlite.org/sqlite-wasm";
import replicatedApp, { sql } from "../../examples/replicated_sqlite/app.ts";
import { createNode } from "../../mod.ts";
import { cpuUs } from "../lib/cpu.ts";
import { programArgument, serveCommands } from "../lib/program.ts";

/** The program's argument. */
export interface SqliteArgument {
  readonly id: "server" | "backup" | "client";
  readonly stateDir: string;
  readonly seeds: readonly string[];
  /** Undefined for a server without a region. */
  readonly tracking: "auto" | "comparison" | undefined;
}

const callers = 64;
const rowsPerInsert = 1000;

const { id, stateDir, seeds, tracking } = programArgument<SqliteArgument>();
const isClient = id === "client";
await using node = await createNode({
  config: false,
  node: { id, stateDir, bindAddress: isClient ? false : "127.0.0.1:0" },
  plugins: {
    "admin": false,
    "http-gateway": false,
    "static": { seeds },
    "replication": !isClient && { tracking },
  },
});
if (id === "server" && tracking !== undefined) replicatedApp(node);
else if (id === "server") {
  const db = new (await loadSqlite()).oo1.DB(":memory:");
  node.serve(sql, { run: (text) => db.exec(text, { returnValue: "resultRows" }) });
}

const { run } = node.client(sql, { timeout: "1m" });
let rows = 0;

/** Inserts rows of about 1 KiB. */
async function fill(count: number): Promise<void> {
  await run("create table t (id integer primary key, n, body)");
  for (; rows < count; rows += rowsPerInsert) {
    await run(`with c(i) as (select 1 union all select i + 1 from c limit ${rowsPerInsert})
      insert into t (n, body) select 1000, randomblob(1000) from c`);
  }
}

/** Updates random rows, and returns the rate. */
async function update(seconds: number): Promise<number> {
  const sinceMs = performance.now();
  let count = 0;
  await Promise.all(Array.from({ length: callers }, async () => {
    for (; performance.now() < sinceMs + 1000 * seconds; count++) {
      await run(`update t set n = n + 1 where id = ${Math.ceil(Math.random() * rows)}`);
    }
  }));
  return 1000 * count / (performance.now() - sinceMs);
}

await serveCommands(node.addresses[0] ?? "", {
  fill: (count) => fill(count as number),
  update: (seconds) => update(seconds as number),
  cpu: cpuUs,
});
