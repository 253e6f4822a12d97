/**
 * A node that hosts carts. Its arguments are its configuration file and the application's version.
 * For each line `<event> <method> <timeout>`, it calls 16 carts and prints the distinct outcomes.
 */
import { createInterface } from "node:readline";
import process from "node:process";
import { z } from "zod";
import { codeOf, createNode, defineSession } from "../../../mod.ts";

const version = Number(Deno.args[1]);
const count = { input: z.void(), output: z.int() };
const cart = defineSession("cart", {
  version,
  shards: 8,
  state: z.object({ items: z.int() }),
  methods: { add: count, repeat: count, ...(version > 1 && { size: count }) },
});
const node = await createNode({ config: Deno.args[0] });
node.host(cart, {
  create: () => ({ items: 0 }),
  add: (_, { state }) => ++state.items,
  size: (_, { state }) => state.items,
  repeat: (_, { setTimer }) => (setTimer("t", { method: "add", every: "1h" }), 0),
});
node.closed.then(() => Deno.exit());
console.log(JSON.stringify({ event: "started" }));
for await (const line of createInterface({ input: process.stdin })) {
  const [event, method, timeout] = line.split(" ");
  const call = (key: string) =>
    node.session(cart, key)[method](undefined, { timeout }).catch(codeOf);
  const outcomes = new Set(await Promise.all([..."abcdefghijklmnop"].map(call)));
  console.log(JSON.stringify({ event, outcomes: [...outcomes].sort() }));
}
await node.stop();
