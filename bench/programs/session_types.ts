/** A node as a process: a host of some number of session types, or the client that calls them. */
import { ShardCopy, ShardLeader } from "@mycnet/protocols/replication";
import { z } from "zod";
import { coordination } from "../../core/contracts/coordination.ts";
import { codeOf, defineSession, defineTable, type Node } from "../../mod.ts";
import { Channel } from "../../plugins/data/replication_log/hosts/channel.ts";
import {
  maxBatchRecords,
  RecordBatch,
} from "../../plugins/data/replication_log/records/record_batch.ts";
import { encodeRecord } from "../../plugins/data/replication_log/records/records.ts";
import { Shard } from "../../plugins/data/replication_log/shard/shard.ts";
import { cpuUs } from "../lib/cpu.ts";
import { delay } from "../lib/delay.ts";
import { load, type LoadOptions, type Start } from "../lib/load.ts";
import { onCall } from "../lib/on_call.ts";
import { type Commands, programArgument, serveCommands } from "../lib/program.ts";
import type { GroupNode } from "./coordination.ts";
import { settled, startNode } from "./sessions.ts";

/** The session types of a cluster. */
export interface Layout {
  readonly types: number;
  /** The shards of each type. */
  readonly shards: number;
  /** True makes each type a table, whose update is a `put`. */
  readonly isTable?: boolean;
}

/** What a node has done so far. */
export interface Counts {
  cpuUs: number;
  /** The writes to journals, each of which ends with an fdatasync. */
  syncs: number;
  /** The log entries that it has appended as a primary. */
  entries: number;
  /** The appends and acknowledgements that it has received. */
  shardMessages: number;
  /** The messages that it has sent to other hosts of shards. */
  batches: number;
  /** The placements of shards that it has written, and the transactions for them. */
  records: number;
  transactions: number;
  /** The terms that it has started as a primary. */
  terms: number;
}

/** So many records in a table of their own. */
export interface Placements {
  readonly table: string;
  readonly count: number;
}

const keys = 10_000;
/** Enough keys to reach about half of the shards of 50 types. */
const probedKeys = 1000;
const patient = { timeout: "100s" };

const { types, shards, isTable, voters } = programArgument<GroupNode & Layout>();
const state = z.object({ balance: z.int(), notes: z.string() });
const notes = () => crypto.getRandomValues(new Uint8Array(135)).toBase64();
const tables = Array.from(
  { length: isTable ? types : 0 },
  (_, at) => defineTable(`account${at}`, { shards, state }),
);
const definitions = Array.from(
  { length: isTable ? 0 : types },
  (_, at) =>
    defineSession(`account${at}`, {
      version: 1,
      shards,
      state,
      methods: { add: { input: z.int(), output: z.int() } },
    }),
);

const placement = encodeRecord({
  version: 3,
  epoch: 2,
  lineage: 2 ** 50,
  members: voters.slice(1).map(({ id }) => ({ node: id, copy: 2 ** 50 })),
  peak: 3,
  shards,
  durability: "disk",
});

const counted: Omit<Counts, "cpuUs"> = {
  syncs: 0,
  entries: 0,
  shardMessages: 0,
  batches: 0,
  records: 0,
  transactions: 0,
  terms: 0,
};
const counts = (): Counts => ({ ...counted, cpuUs: cpuUs() });

function startHost(node: Node): Commands {
  onCall(Deno.FsFile.prototype, "syncData", () => counted.syncs++);
  onCall(ShardLeader.prototype, "append", () => counted.entries++);
  onCall(ShardCopy.prototype, "handleAppend", () => counted.shardMessages++);
  onCall(ShardLeader.prototype, "handleAck", () => counted.shardMessages++);
  onCall(Channel.prototype, "send", () => counted.batches++);
  onCall(RecordBatch.prototype, "add", () => counted.records++);
  onCall(RecordBatch.prototype, "commit", () => counted.transactions++);
  onCall(Shard.prototype, "lead", () => counted.terms++);
  for (const table of tables) node.host(table);
  for (const type of definitions) {
    node.host(type, {
      create: () => ({ balance: 0, notes: notes() }),
      add: (amount, { state }) => state.balance += amount,
    });
  }
  return { counts, ...placementCommands(node) };
}

/** Writes and watches records like those of shards, without anything else that a failover does. */
function placementCommands(node: Node): Commands {
  const engine = node.get(coordination);
  let watching: Promise<void> | undefined;
  return {
    /** Returns once the table is watched. */
    async watch(argument) {
      const { table, count } = argument as Placements;
      const changes = engine.watch(table, AbortSignal.timeout(60_000))[Symbol.asyncIterator]();
      await changes.next();
      watching = (async () => {
        for (let seen = 0; seen < count;) seen += (await changes.next()).value.entries.length;
        await changes.return?.();
      })();
    },
    watched: () => watching,
    async write(argument) {
      const { table, count } = argument as Placements;
      const writes = Array.from({ length: count }, (_, at) => ({ table, key: `${node.id}/${at}` }));
      const commits: Promise<unknown>[] = [];
      while (writes.length > 0) {
        const batch = writes.splice(0, maxBatchRecords);
        commits.push(engine.commit({
          if: batch.map((it) => ({ ...it, revision: 0 })),
          then: batch.map((it) => ({ ...it, value: placement })),
        }));
      }
      await Promise.all(commits);
    },
  };
}

/** Resolves once all types answer. */
async function startClient(node: Node): Promise<Commands> {
  const records = tables.map((it) => node.table(it));
  const add = (key: number): Promise<unknown> =>
    isTable
      ? records[key % types].put(`key-${key}`, { balance: key, notes: notes() }, patient)
      : node.session(definitions[key % types], `key-${key}`).add(1, patient);
  // A shard may refuse calls while it lacks copies.
  const insist = (key: number): Promise<unknown> =>
    add(key).catch(async (error) => {
      if (codeOf(error) !== "unavailable") throw error;
      await delay(50);
      return await insist(key);
    });
  const touch = async () => {
    await Promise.all(Array.from({ length: types > 0 ? probedKeys : 0 }, (_, key) => insist(key)));
  };
  const update: Start = (done) => void insist(Math.floor(Math.random() * keys)).then(done);
  await touch();
  const readyAtMs = Date.now();
  return {
    readyAtMs: () => readyAtMs,
    counts,
    ...placementCommands(node),
    touch,
    load: (options) => load({ update }, options as LoadOptions),
    settled: () => settled(node, types),
    async leader() {
      const { leader } = await node.get(coordination).status();
      return voters.findIndex((it) => it.id === leader);
    },
  };
}

await using node = await startNode();
await serveCommands("", node.self.type === "sclerotia" ? startHost(node) : await startClient(node));
