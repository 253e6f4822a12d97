/** A node as a process: a host of sessions of 200 bytes, or the client that lists and calls them. */
import { z } from "zod";
import { forEachConcurrently } from "../../core/kit/concurrency.ts";
import { defineSession, type Node } from "../../mod.ts";
import { load, type LoadOptions, type Start } from "../lib/load.ts";
import { memory } from "../lib/memory.ts";
import { type Commands, serveCommands } from "../lib/program.ts";
import { settled, startNode } from "./sessions.ts";

const state = z.object({ balance: z.int(), notes: z.string() });
const account = defineSession("account", {
  version: 1,
  state,
  methods: {
    add: { input: z.int(), output: z.int() },
    read: { input: z.void(), output: state, readOnly: true },
  },
});

/** The updates between `startUpdates` and `stopUpdates`. */
export interface Updates {
  readonly perSecond: number;
  readonly failed: number;
  /** The longest time in which none was answered, in ms. */
  readonly pauseMs: number;
}

interface UpdateOptions {
  readonly writers?: number;
  readonly timeout?: number;
}

function clientCommands(node: Node): Commands {
  let filled = 0;
  const session = (at = Math.floor(Math.random() * filled)) => node.session(account, `key-${at}`);
  const read: Start = (done) => void session().read().then(done);
  let stop: () => Promise<Updates>;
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
    startUpdates(options) {
      const { writers = 256, timeout } = (options ?? {}) as UpdateOptions;
      const startMs = performance.now();
      let [isRunning, calls, failed, pauseMs, lastMs] = [true, 0, 0, 0, startMs];
      const callers = forEachConcurrently(Array(writers), writers, async () => {
        while (isRunning) {
          await session().add(1, { timeout }).then(() => calls++, () => failed++);
          pauseMs = Math.max(pauseMs, -lastMs + (lastMs = performance.now()));
        }
      });
      stop = async () => {
        isRunning = false;
        await callers;
        return { perSecond: 1000 * calls / (lastMs - startMs), failed, pauseMs };
      };
    },
    stopUpdates: () => stop(),
  };
}

if (import.meta.main) {
  await using node = await startNode({
    admin: { bindAddress: "127.0.0.1:0" },
    policy: { allow: [{ nodes: ["client"], read: ["sessions"] }] },
  });
  if (node.self.type === "sclerotia") {
    node.host(account, {
      // Hexadecimal digits compress to about half.
      create: () => ({ balance: 0, notes: crypto.getRandomValues(new Uint8Array(91)).toHex() }),
      add: (amount, { state }) => state.balance += amount,
      read: (_, { state }) => state,
    });
  }
  await serveCommands("", clientCommands(node));
}
