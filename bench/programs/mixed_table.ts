/** A host or the client of bench/mixed.ts, with its records in a table. The previous release runs it too. */
import { z } from "zod";
import { defineTable, type Node } from "../../mod.ts";
import { type Commands, programArgument, serveCommands } from "../lib/program.ts";
import {
  fieldCount,
  mixedCommands,
  pageSize,
  type RecordId,
  type RecordStore,
} from "./mixed_load.ts";
import { settled, startNode } from "./sessions.ts";

const { records, shards } = programArgument<{ records: number; shards?: number }>();
const columns = Array.from({ length: fieldCount }, (_, at) => `f${at}`);
const texts = Object.fromEntries(columns.map((it) => [it, z.string()]));
const record = defineTable("record", {
  shards,
  state: z.object({ owner: z.int(), at: z.int(), ...texts }),
  indexes: { byOwner: { on: ["owner"], orderBy: "at" } },
});
const keyOf = ({ owner, at }: RecordId): string => `${owner}/${at}`;

function loadCommands(node: Node): Commands {
  const table = node.table(record);
  const store: RecordStore = {
    put(id, fields) {
      const values = Object.fromEntries(columns.map((it, at) => [it, fields[at]]));
      return table.put(keyOf(id), { ...id, ...values }, { timeout: "2m" });
    },
    set: (id, field, text) => table.update(keyOf(id), { [columns[field]]: text }),
    read: async (id) => (await table.get(keyOf(id)))!,
    async page(owner) {
      const query = table.index("byOwner", { owner });
      return (await query.page({ order: "desc", limit: pageSize })).items;
    },
  };
  return { ...mixedCommands(store, records), settled: () => settled(node, 1) };
}

await using node = await startNode({
  policy: { allow: [{ nodes: ["client"], read: ["sessions"] }] },
});
const isHost = node.self.type === "sclerotia";
if (isHost) node.host(record);
await serveCommands("", loadCommands(node));
