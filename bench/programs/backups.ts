/** A node as a process: a host of sessions of 200 bytes, or the client that lists and calls them. */
import { z } from "zod";
import { forEachConcurrently } from "../../core/kit/concurrency.ts";
import { defineSession, type Node } from "../../mod.ts";
import { load, type LoadOptions, type Start } from "../lib/load.ts";
import { memory } from "../lib/memory.ts";
import { type Commands, serveCommands } from "../lib/program.ts";
import { settled, startNode } from "./sessions.ts";

const state = z.object({ balance: z.int(), notes: z.string() });
const parts = {
  version: 1,
  state,
  methods: {
    add: { input: z.int(), output: z.int() },
    read: { input: z.void(), output: state, readOnly: true },
  },
} as const;
const account = defineSession("account", parts);
const indexed = defineSession("account", { ...parts, indexes: { byNotes: { on: ["notes"] } } });

/** The updates or queries between `startUpdates` and `stopUpdates`. */
export interface Updates {
  readonly perSecond: number;
  readonly failed: number;
  /** The longest time in which none was answered, in ms. */
  readonly pauseMs: number;
}

interface UpdateOptions {
  readonly writers?: number;
  readonly timeout?: number;
  /** Queries the index instead. */
  readonly queries?: boolean;
}

function clientCommands(node: Node): Commands {
  let filled = 0;
  const session = (at = Math.floor(Math.random() * filled)) => node.session(account, `key-${at}`);
  const read: Start = (done) => void session().read().then(done);
  const query = (timeout?: number) =>
    node.sessions(indexed).index("byNotes", { notes: "" }).count({ timeout });
  let stop: (() => Promise<Updates>) | undefined;
  return {
    settled: () => settled(node, 1),
    load: (options) => load({ read }, options as LoadOptions),
    fill: (count) =>
      forEachConcurrently(Array(256), 256, async () => {
        while (filled < Number(count)) await session(filled++).add(1, { timeout: "30s" });
      }),
    count: () => node.sessions(account).count(),
    bytes: () => node.sessions(account).bytes(),
    async list() {
      let count = 0;
      for await (const { state } of node.sessions(account).list()) if (state.balance > 0) count++;
      return count;
    },
    memory,
    query: (timeout) => query(Number(timeout)),
    startUpdates(options) {
      const { writers = 256, timeout, queries } = (options ?? {}) as UpdateOptions;
      const startMs = performance.now();
      let [isRunning, calls, failed, pauseMs, lastMs] = [true, 0, 0, 0, startMs];
      const callers = forEachConcurrently(Array(writers), writers, async () => {
        while (isRunning) {
          const call = queries ? query(timeout) : session().add(1, { timeout });
          await call.then(() => calls++, () => failed++);
          pauseMs = Math.max(pauseMs, -lastMs + (lastMs = performance.now()));
        }
      });
      stop = async () => {
        isRunning = false;
        await callers;
        return { perSecond: 1000 * calls / (lastMs - startMs), failed, pauseMs };
      };
    },
    stopUpdates: () => stop?.(),
  };
}

function hostCommands(node: Node): Commands {
  const host = (definition: typeof account) =>
    node.host(definition, {
      // Hexadecimal digits compress to about half.
      create: () => ({ balance: 0, notes: crypto.getRandomValues(new Uint8Array(91)).toHex() }),
      add: (amount, { state }) => state.balance += amount,
      read: (_, { state }) => state,
    });
  const hosted = host(account);
  return {
    async addIndex() {
      await hosted[Symbol.asyncDispose]();
      await host(indexed).whenReady();
    },
  };
}

if (import.meta.main) {
  await using node = await startNode({
    admin: { bindAddress: "127.0.0.1:0" },
    policy: { allow: [{ nodes: ["client"], read: ["sessions"] }] },
  });
  const ofHost = node.self.type === "sclerotia" ? hostCommands(node) : {};
  const ofClient = clientCommands(node);
  await serveCommands("", { ...ofClient, ...ofHost });
  // After a failed benchmark, they would go on calling a node that has stopped.
  await ofClient.stopUpdates(undefined);
}
