/** A host or the client of the workloads of bench/mixed.ts, with its records in a session type. */
import { z } from "zod";
import { defineService, defineSession, type Node } from "../../mod.ts";
import { cpuUs } from "../lib/cpu.ts";
import { type Commands, programArgument, serveCommands } from "../lib/program.ts";
import { countWork } from "../lib/work_counter.ts";
import {
  fieldCount,
  mixedCommands,
  newText,
  pageSize,
  type RecordId,
  type RecordStore,
} from "./mixed_load.ts";
import { settled, startNode } from "./sessions.ts";

const { records, isCounted } = programArgument<{ records: number; isCounted?: boolean }>();
const counts = isCounted && await countWork();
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
/** Returns as much as a read, and stores nothing. */
const constant = defineService("constant", {
  version: 1,
  methods: { read: { input: z.void(), output: state } },
});

function host(node: Node): void {
  node.host(record, {
    create: () => ({ owner: -1, at: -1, fields: [] }),
    put: (input, { state }) => void Object.assign(state, input),
    set: ({ field, text }, { state }) => void (state.fields[field] = text),
    read: (_, { state }) => state,
  });
  const value = { owner: 0, at: 0, fields: Array.from({ length: fieldCount }, newText) };
  node.serve(constant, { read: () => value });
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
  const plain = node.client(constant);
  return {
    ...mixedCommands(store, records, { plain: (done) => void plain.read().then(done) }),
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
  ...counts && { counts },
  ...!isHost && clientCommands(node),
});
