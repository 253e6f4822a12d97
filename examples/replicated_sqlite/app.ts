/**
 * An unmodified SQLite whose memory is replicated to a second node. README.md says how to run it.
 * Each call is all or nothing, and is answered once two nodes have it.
 */
import { CallError, defineService, type Node } from "@mycnet/runtime";
import loadSqlite, { type Database } from "@sqlite.org/sqlite-wasm";
import { z } from "zod";

export const sql = defineService("sql", {
  version: 1,
  methods: { run: { input: z.string(), output: z.array(z.array(z.unknown())) } },
});

export default function app(node: Node): void {
  const options = {
    bytes: "256Mi",
    version: "sqlite-3.53.4-build2",
    requireBackup: true,
    saveOnStop: true,
  };
  node.hostRegion("db", options, async (region) => {
    const { config, oo1, wasm, SQLite3Error } = await loadSqlite();
    const isRestored = region.attach(config.memory, { grow: () => wasm.alloc(1 << 20) });

    // JavaScript objects are not replicated, so the region keeps the database's address.
    const root = new Uint32Array(region.bytes.buffer, 0, 1);
    if (!isRestored) root[0] = new oo1.DB(":memory:").pointer!;
    const db: Database = Reflect.get(oo1.DB, "wrapHandle")(root[0]); // The package's types omit it.

    node.serve(sql, {
      async run(text) {
        try {
          return await region.update(() => db.exec(text, { returnValue: "resultRows" }));
        } catch (error) {
          if (error instanceof SQLite3Error) throw new CallError("invalid_argument", error.message);
          throw error;
        }
      },
    });
  });
}
