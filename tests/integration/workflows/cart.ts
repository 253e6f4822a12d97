// A workflow with replies, a status and events.
import { z } from "zod";
import { defineWorkflow, type Node } from "../../../mod.ts";

export const cart = defineWorkflow("cart", {
  version: 2,
  input: z.null(),
  signals: { add: z.int(), pay: z.null() },
  replies: { add: z.int(), pay: z.null() },
  status: z.object({ total: z.int() }),
  events: z.date(),
});

/** Hosts a cart that refuses negative amounts, and ends at `pay` without a reply. */
export function hostCart(node: Node) {
  return node.host(cart, async (_, run) => {
    let total = 0;
    while (true) {
      const next = await run.receive(["add", "pay"]);
      if (next.name === "pay") return run.emit(new Date(0));
      if (next.value < 0) {
        next.refuse("too little");
        continue;
      }
      total += next.value;
      run.setStatus({ total });
      next.reply(total);
    }
  }, { authorize: () => true });
}
