/** A host or the client of bench/failover.ts: the workloads of mixed_load.ts on a session type. */
import { z } from "zod";
import { defineSession, type Node } from "../../mod.ts";
import { cpuUs } from "../lib/cpu.ts";
import { type Commands, programArgument, serveCommands } from "../lib/program.ts";
import { mixedCommands, pageSize, type RecordId, type RecordStore } from "./mixed_load.ts";
import { settled, startNode } from "./sessions.ts";

const { records } = programArgument<{ records: number }>();
const state = z.object({ owner: z.int(), at: z.int(), fields: z.array(z.string()) });
const record = defineSession("record", {
  version: 1,
  state,
  methods: {
    put: { input: state, output: z.void() },
    set: { input: z.object({ field: z.int(), text: z.string() }), output: z.void() },
    read: { input: z.void(), output: state, readOnly: true },
  },
  indexes: { byOwner: { on: ["owner"], orderBy: "at" } },
});

function host(node: Node): void {
  node.host(record, {
    create: () => ({ owner: -1, at: -1, fields: [] }),
    put: (input, { state }) => void Object.assign(state, input),
    set: ({ field, text }, { state }) => void (state.fields[field] = text),
    read: (_, { state }) => state,
  });
}

function clientCommands(node: Node): Commands {
  const session = ({ owner, at }: RecordId) => node.session(record, `${owner}/${at}`);
  const store: RecordStore = {
    put: (id, fields) => session(id).put({ ...id, fields }, { timeout: "2m" }),
    set: (id, field, text) => session(id).set({ field, text }),
    read: (id) => session(id).read(),
    async page(owner) {
      const query = node.sessions(record).index("byOwner", { owner });
      return (await query.page({ order: "desc", limit: pageSize })).items;
    },
  };
  return {
    ...mixedCommands(store, records),
    settled: () => settled(node, 1),
  };
}

await using node = await startNode({
  policy: { allow: [{ nodes: ["client"], read: ["sessions"] }] },
});
const isHost = node.self.type === "sclerotia";
if (isHost) host(node);
await serveCommands("", {
  cpu: cpuUs,
  ...!isHost && clientCommands(node),
});
