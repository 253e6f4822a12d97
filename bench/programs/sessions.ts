/** A node as a process: a host of sessions, or the client that calls them. */
import { z } from "zod";
import { replicationLog } from "../../core/contracts/replication_log.ts";
import {
  createNode,
  defineService,
  defineSession,
  type Node,
  type NodeOptions,
} from "../../mod.ts";
import { delay } from "../lib/delay.ts";
import { load, type LoadOptions, type Start } from "../lib/load.ts";
import { peakMemory } from "../lib/memory.ts";
import { type Commands, programArgument, serveCommands } from "../lib/program.ts";
import { median } from "../lib/rounds.ts";
import type { GroupNode } from "./coordination.ts";

const keys = 10_000;
const methods = { add: { input: z.int(), output: z.int() } };
const parts = {
  version: 1,
  state: z.object({ balance: z.int() }),
  methods: {
    ...methods,
    addAsync: { ...methods.add, outsideEffects: false },
    addWithEffects: methods.add,
    read: { input: z.void(), output: z.int(), readOnly: true },
  },
} as const;
const durable = defineSession("durable", parts);
const volatile = defineSession("volatile", { ...parts, durability: "memory" });
const large = defineSession("large", {
  version: 1,
  state: z.object({ balance: z.int(), notes: z.array(z.string()) }),
  methods,
});
const plain = defineService("plain", { version: 1, methods });

function host(node: Node): void {
  for (const type of [durable, volatile]) {
    node.host(type, {
      create: () => ({ balance: 0 }),
      add: (amount, { state }) => state.balance += amount,
      addAsync: (amount, { state }) => Promise.resolve(state.balance += amount),
      addWithEffects: (amount, { state }) => Promise.resolve(state.balance += amount),
      read: (_, { state }) => state.balance,
    });
  }
  node.serve(plain, { add: (amount) => amount });
}

/** Hosts states of 100 KiB that do not compress. */
function hostLarge(node: Node): Promise<void> {
  const note = () => crypto.getRandomValues(new Uint8Array(768)).toBase64();
  return node.host(large, {
    create: () => ({ balance: 0, notes: Array.from({ length: 100 }, note) }),
    add: (amount, { state }) => state.balance += amount,
  }).whenReady();
}

function clientCommands(node: Node): Commands {
  const key = (among = keys) => `key-${Math.floor(Math.random() * among)}`;
  const timeout = { timeout: "30s" };
  const { add } = node.client(plain);
  const values = node.store("values", z.int());
  const transfer = () =>
    node.transaction(async (tx) => {
      await tx.session(durable, key()).add(-1);
      await tx.session(durable, key()).add(1);
    });
  const starts: Record<string, Start> = {
    durable: (done) => void node.session(durable, key()).add(1).then(done),
    memory: (done) => void node.session(volatile, key()).add(1).then(done),
    hot: (done) => void node.session(durable, "hot").add(1).then(done),
    hotAsync: (done) => void node.session(durable, "hot").addAsync(1).then(done),
    hotEffects: (done) => void node.session(durable, "hot").addWithEffects(1).then(done),
    hotMixed: (done) =>
      void node.session(durable, "hot").add(Math.random() < 0.1 ? 0 : 1).then(done),
    read: (done) => void node.session(durable, key()).read().then(done),
    large: (done) => void node.session(large, key(32)).add(1, timeout).then(done),
    call: (done) => void add(1).then(done),
    keyed: (done) => void add(1, { idempotencyKey: crypto.randomUUID(), ...timeout }).then(done),
    store: (done) => void values.set(key(), 1).then(done),
    transfer: (done) => void transfer().then(done),
  };
  let filled = 0;
  return {
    load: (options) => load(starts, options as LoadOptions),
    /** Changes enough keys to reach every shard. */
    touch: async () =>
      void await Promise.all(
        Array.from({ length: 256 }, (_, at) => node.session(durable, `key-${at}`).add(1, timeout)),
      ),
    async fill(count) {
      await Promise.all(Array.from({ length: 256 }, async () => {
        while (filled < Number(count)) {
          await node.session(durable, `key-${filled++}`).add(1, timeout);
        }
      }));
    },
    /** The median time of a call to a random key, one at a time, in ms. */
    async cold() {
      const took: number[] = [];
      while (took.length < 2000) {
        const sinceMs = performance.now();
        await node.session(durable, key(filled)).add(0);
        took.push(performance.now() - sinceMs);
      }
      return median(took);
    },
    settled: () => settled(node, 2),
  };
}

/** Waits until every shard of so many types has three copies, and none has moved for a second. */
export async function settled(node: Node, types: number): Promise<void> {
  for (let before = "";; await delay(1000)) {
    const logs = await node.get(replicationLog).status().catch(() => []);
    const shards = logs.flatMap((it) => it.shards);
    const isWhole = logs.length >= types && shards.every((it) => it.copies.length === 3);
    if (isWhole && before === JSON.stringify(shards)) return;
    before = JSON.stringify(shards);
  }
}

/** Starts the node that this program's argument describes: a voter, the worker or the client. */
export function startNode(plugins: NodeOptions["plugins"] = {}): Promise<Node> {
  const { id, stateDir, voters } = programArgument<GroupNode>();
  const address = voters.find((it) => it.id === id)?.address;
  const bindAddress = address ?? (id === "worker" && "127.0.0.1:0");
  const type = address ? "sclerotia" : "rhizomorph";
  const seeds = voters.filter((it) => it.id !== id);
  return createNode({
    config: false,
    node: { id, type, cluster: "bench", stateDir, bindAddress },
    plugins: { static: { seeds }, admin: false, "http-gateway": false, swim: false, ...plugins },
  });
}

if (import.meta.main) {
  await using node = await startNode();
  const isHost = node.self.type === "sclerotia";
  if (isHost) host(node);
  let middleware: AsyncDisposable | undefined;
  const hostCommands = {
    addMiddleware: () => void (middleware = node.use(async (_, next) => await next())),
    removeMiddleware: () => middleware?.[Symbol.asyncDispose](),
    resident: () => Deno.memoryUsage().rss,
    peak: peakMemory,
    hostLarge: () => hostLarge(node),
    sent: () => node.metrics().communication.bytes_sent,
  };
  await serveCommands("", isHost ? hostCommands : clientCommands(node));
}
