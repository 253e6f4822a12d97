/**
 * A verb of one's own: `node.get(tickets).next()` gives a number that no other node gets. The node
 * that the configuration names keeps count, in memory. All call it alike, that node too.
 */
import { capability, definePlugin, defineService, services } from "@mycnet/runtime/plugin";
import { z } from "zod";

/** What a node can do with it. */
export const tickets = capability<{ next(): Promise<number> }>("tickets");

const counter = defineService("tickets", {
  version: 1,
  methods: { next: { input: z.void(), output: z.int() } },
});

export default definePlugin({
  name: "tickets",
  summary: "Numbers that one node hands out to all.",
  provides: tickets,
  needs: { services },
  config: z.strictObject({ node: z.string().describe("The id of the node that keeps count.") }),
  setup({ config, needs, own }) {
    let last = 0;
    own(needs.services.serve(counter, { next: () => ++last }));
    const client = needs.services.client(counter);
    return { next: () => client.next(undefined, { node: config.node }) };
  },
});
