/** Lets a test run the sessions of a node's spore exchanges. */
import type { SporeTier } from "@mycnet/protocols/spore";
import { z } from "zod";
import type { Node } from "../../../mod.ts";
import {
  capability,
  definePlugin,
  live,
  type SporeExchange,
  sporeExchange,
} from "../../../plugin.ts";

const exchanges = capability<Iterable<SporeExchange>>("test.exchanges");

/** To be declared on nodes whose exchanges a test drives. */
export const probe = {
  use: definePlugin({
    name: "probe",
    summary: "Shows the exchanges.",
    provides: exchanges,
    needs: { all: live(sporeExchange) },
    config: z.strictObject({}),
    setup: ({ needs }) => needs.all,
  }),
};

/** One session. */
export function exchange(node: Node, tier: SporeTier, signal = new AbortController().signal) {
  return [...node.get(exchanges)].find((it) => it.tier === tier)!.exchange(signal);
}
