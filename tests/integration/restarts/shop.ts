/** The application of deploy_test.ts, in two versions. The second has one more field. */
import { z } from "zod";
import { defineService, type Node } from "../../../mod.ts";

const methods = {
  /** Not idempotent, so no client may hide a failure by repeating it. */
  version: { input: z.null(), output: z.int() },
  count: { input: z.int(), stream: z.int() },
  put: { input: z.object({ key: z.string() }), output: z.null() },
};

export const shop = defineService("shop", { version: 1, methods });
const noted = z.object({ key: z.string(), note: z.string().optional() });
const shop2 = defineService("shop", {
  version: 2,
  methods: { ...methods, put: { input: noted, output: z.null() } },
});

/** The store that `put` writes to. */
export const ordersOf = (node: Node) => node.store("orders", z.boolean());

/** The application in one of its versions. */
export function shopApp(version: 1 | 2): (node: Node) => void {
  return (node) => {
    const orders = ordersOf(node);
    node.serve((version === 1 ? shop : shop2) as typeof shop, {
      version: () => version,
      async *count(to) {
        for (let item = 0; item < to; item++) {
          await new Promise((resume) => setTimeout(resume, 60));
          yield item;
        }
      },
      async put({ key }) {
        await orders.set(key, true);
        return null;
      },
    });
  };
}
