/** A node as a process: a host with a memory limit, or the client that loads it. */
import { cpuUsage } from "node:process";
import { z } from "zod";
import { codeOf, createNode, defineQueue, defineSession, type Node } from "../../mod.ts";
import { delay } from "../lib/delay.ts";
import { peakMemory } from "../lib/memory.ts";
import { type Commands, programArgument, serveCommands } from "../lib/program.ts";
import type { GroupNode } from "./coordination.ts";
import { settled } from "./sessions.ts";

/** The argument of this program. */
export interface LimitedNode extends GroupNode {
  readonly memoryLimit: string | undefined;
}

/** What a step of the load has done. */
export interface Step {
  readonly done: number;
  /** Attempts that failed with `overloaded`, and were repeated. */
  readonly refused: number;
  readonly ms: number;
}

const callers = 256;
const patient = { timeout: "60s" };
const profile = defineSession("profile", {
  version: 1,
  state: z.object({ visits: z.int(), note: z.string() }),
  methods: { visit: { input: z.string(), output: z.int() } },
});
const jobs = defineQueue("jobs", { version: 1, input: z.string(), maxWaiting: 100_000_000 });
const texts = Array.from(
  { length: 1000 },
  () => crypto.getRandomValues(new Uint8Array(135)).toBase64(),
);

/** Starts the node that this program's argument describes. */
export function startNode(): Promise<Node> {
  const { id, stateDir, voters, memoryLimit } = programArgument<LimitedNode>();
  const address = voters.find((it) => it.id === id)?.address;
  const type = address ? "sclerotia" : "rhizomorph";
  const seeds = voters.filter((it) => it.id !== id);
  return createNode({
    config: false,
    node: { id, type, cluster: "bench", stateDir, bindAddress: address ?? false, memoryLimit },
    plugins: { static: { seeds }, admin: false, "http-gateway": false, swim: false },
  });
}

/** Runs an operation `count` times from many callers, which pause after a refusal. */
async function repeat(count: number, operation: (text: string) => Promise<unknown>): Promise<Step> {
  const sinceMs = performance.now();
  let started = 0;
  let refused = 0;
  await Promise.all(Array.from({ length: callers }, async () => {
    while (started < count) {
      started++;
      try {
        await operation(texts[started % texts.length]);
      } catch (error) {
        if (codeOf(error) !== "overloaded") throw error;
        started--;
        refused++;
        await delay(100);
      }
    }
  }));
  return { done: count, refused, ms: performance.now() - sinceMs };
}

function clientCommands(node: Node): Commands {
  const queue = node.queue(jobs);
  const visit = (key: number, text: string) =>
    node.session(profile, `key-${key}`).visit(text, patient);
  let keys = 0;
  let worker: unknown;
  return {
    settled: () => settled(node, 1),
    create: (count) => repeat(Number(count), (text) => visit(keys++, text)),
    update: (count) =>
      repeat(Number(count), (text) => visit(Math.floor(Math.random() * keys), text)),
    add: (count) => repeat(Number(count), (text) => queue.add(text, patient)),
    /** Adds jobs while a worker completes those that wait. */
    addAndWork(count) {
      worker ??= node.work(jobs, () => {}, { concurrency: callers });
      return repeat(Number(count), (text) => queue.add(text, patient));
    },
  };
}

function hostCommands(node: Node): Commands {
  node.host(profile, {
    create: () => ({ visits: 0, note: "" }),
    visit(note, { state }) {
      state.note = note;
      return ++state.visits;
    },
  });
  return { peak: peakMemory, cpuUs: () => cpuUsage().user + cpuUsage().system };
}

if (import.meta.main) {
  await using node = await startNode();
  const isHost = node.self.type === "sclerotia";
  await serveCommands("", isHost ? hostCommands(node) : clientCommands(node));
}
