/** A node that takes every kind of input. sizes_test.ts runs it with a small heap. */
import { createNode } from "../../../mod.ts";
import { cart, checkout, news, order, orders, packing, placed, shop } from "./sized_inputs.ts";

await using node = await createNode({ config: Deno.args[0], log: () => {} });
const authorize = () => true;
node.serve(shop, {
  place: ({ lines }) => lines.length,
  upload: async (_, { upload }) => (await Array.fromAsync(upload)).length,
}, { authorize });
node.handle(placed, ({ lines }) => lines.length);
node.work(packing, ({ lines }) => lines.length, { authorize });
node.store("drafts", order);
const hosted = [
  node.host(cart, {
    create: () => ({ note: "", lines: [] }),
    place: (given, { state }) => Object.assign(state, given).lines.length,
  }, { authorize }),
  node.host(orders, {}, { authorize }),
  node.host(checkout, async (_, run) => void await run.receive(["change"]), { authorize }),
];
await Promise.all(hosted.map((it) => it.whenReady()));
await using _subscription = await node.subscribe(news, {}, () => {});
console.log(JSON.stringify({ event: "ready" }));
for await (const _ of Deno.stdin.readable) { /* Until the test ends. */ }
