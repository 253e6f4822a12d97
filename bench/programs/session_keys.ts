/** A node as a process: a host of many sessions, or the client that fills and updates them. */
import { z } from "zod";
import { replicationLog } from "../../core/contracts/replication_log.ts";
import { forEachConcurrently } from "../../core/kit/concurrency.ts";
import { defineSession, type Node } from "../../mod.ts";
import { BlockStore } from "../../plugins/data/shards/store/lsm/block_store.ts";
import { ShardHost } from "../../plugins/data/shards/hosting/shard_host.ts";
import { cpuUs } from "../lib/cpu.ts";
import { load, type LoadOptions, type Start } from "../lib/load.ts";
import { peakMemory } from "../lib/memory.ts";
import { onCall } from "../lib/on_call.ts";
import { type Commands, serveCommands } from "../lib/program.ts";
import { settled, startNode } from "./sessions.ts";

/** The session type of a run. */
export interface Layout {
  readonly shards: number;
  readonly stateBytes: number;
}

const callers = 256;
const cachedKeys = 100;
const patient = { timeout: "100s" } as const;

function typeOf({ shards }: Layout) {
  return defineSession("account", {
    version: 1,
    shards,
    state: z.object({ balance: z.int(), notes: z.string() }),
    methods: {
      add: { input: z.int(), output: z.int() },
      read: { input: z.void(), output: z.int(), readOnly: true },
    },
  });
}

/** Returns the state of a new session. */
export function newState({ stateBytes }: Layout): { balance: number; notes: string } {
  const randomBytes = Math.round((stateBytes - 20) * 3 / 4);
  return { balance: 0, notes: crypto.getRandomValues(new Uint8Array(randomBytes)).toBase64() };
}

function hostCommands(node: Node): Commands {
  let blockReads = 0;
  let sessions: ShardHost | undefined;
  onCall(BlockStore.prototype, "fetch", () => blockReads++);
  onCall(ShardHost.prototype, "host", (it) => sessions = it);
  return {
    blockReads: () => blockReads,
    inMemory: () => sessions!.statistics().reduce((sum, it) => sum + it.sessionsInMemory, 0),
    host(argument) {
      const layout = argument as Layout;
      node.host(typeOf(layout), {
        create: () => newState(layout),
        add: (amount, { state }) => state.balance += amount,
        read: (_, { state }) => state.balance,
      });
    },
    cpu: cpuUs,
    peak: peakMemory,
  };
}

function clientCommands(node: Node): Commands {
  let type: ReturnType<typeof typeOf>;
  let filled = 0;
  const add = (key: number) => node.session(type, `key-${key}`).add(1, patient);
  const read = (key: number) => node.session(type, `key-${key}`).read(undefined, patient);
  const starts: Record<string, Start> = {
    readAny: (done) => void read(Math.floor(Math.random() * filled)).then(done),
    any: (done) => void add(Math.floor(Math.random() * filled)).then(done),
    cached: (done) => void add(Math.floor(Math.random() * cachedKeys)).then(done),
  };
  return {
    use: (layout) => void (type = typeOf(layout as Layout)),
    settled: () => type && settled(node, 1),
    async copies() {
      const [{ shards }] = await node.get(replicationLog).status();
      return Math.min(...shards.map((it) => it.copies.length));
    },
    fill: (count) =>
      forEachConcurrently(Array(callers), callers, async () => {
        while (filled < Number(count)) await add(filled++);
      }),
    restored: (count) => void (filled = Number(count)),
    cpu: cpuUs,
    /** Runs several loads side by side. */
    loads: (all) => Promise.all((all as LoadOptions[]).map((it) => load(starts, it))),
  };
}

if (import.meta.main) {
  await using node = await startNode({ admin: { bindAddress: "127.0.0.1:0" } });
  const isHost = node.self.type === "sclerotia";
  await serveCommands("", isHost ? hostCommands(node) : clientCommands(node));
}
