/** The application in the tests' images. It replaces the app.ts of a new project. */
import { setTimeout as delay } from "node:timers/promises";
import { defineService, defineSession, type Node } from "@mycnet/runtime";
import { z } from "zod";

const greeter = defineService("greeter", {
  version: 1,
  // Not idempotent, so that no retry can hide a lost call.
  methods: { hello: { input: z.string(), output: z.string() } },
});

const sleeper = defineService("sleeper", {
  version: 1,
  methods: { sleep: { input: z.int(), output: z.string() } },
});

const counting = {
  version: 1,
  shards: 4,
  state: z.object({ count: z.int() }),
  methods: { add: { input: z.int(), output: z.int() } },
};
const counter = defineSession("counter", counting);
const cache = defineSession("cache", { ...counting, durability: "memory", ifLost: "empty" });

/** Workers greet. Every node hosts the counters, but the manifests keep them off the workers. */
export default function app(node: Node): void {
  for (const type of [counter, cache]) {
    node.host(type, {
      create: () => ({ count: 0 }),
      add: (amount, { state }) => state.count += amount,
    }, { authorize: () => true });
  }
  if (node.self.type !== "sclerotia") node.serve(greeter, { hello: () => node.id });
  node.serve(sleeper, {
    sleep(ms) {
      console.log("sleeping");
      return delay(ms, node.id);
    },
  });
  // The admin API listens on the container's loopback. This port needs no `exec`.
  const describe = () => Response.json({ ...node.self, health: node.health() });
  Deno.serve({ hostname: "::", port: 9000, onListen() {} }, describe).unref();
  Deno.addSignalListener("SIGUSR2", exhaustMemory);
}

/** Takes memory until the kernel kills the process. */
function exhaustMemory(): void {
  const held: Uint8Array[] = [];
  setInterval(() => held.push(new Uint8Array(16 * 1024 * 1024).fill(1)), 100);
}
