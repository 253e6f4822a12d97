/**
 * An unmodified SQLite whose memory is replicated to a second node. README.md says how to run it.
 * Each call is all or nothing, and is answered once two nodes have it.
 */
import type { Node } from "@mycnet/runtime";
import load from "@sqlite.org/sqlite-wasm";
import { hostDatabase } from "./database.ts";

export { sql } from "./database.ts";

export default function app(node: Node): void {
  hostDatabase(node, {
    name: "db",
    version: "sqlite-3.53.4-build2",
    load,
    wasm: import.meta.resolve("@sqlite.org/sqlite-wasm/sqlite3.wasm"),
  });
}
