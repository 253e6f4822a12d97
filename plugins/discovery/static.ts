/**
 * Static discovery: the nodes are the seeds in the configuration.
 *
 * A changed list is reloaded without a restart, and watchers get the whole new list. A node may
 * list itself; the peers plugin skips that entry.
 */
import { isNodeId } from "@mycnet/protocols/identity";
import { z } from "zod";
import {
  addressField,
  Condition,
  definePlugin,
  type DiscoveredNode,
  type Discovery,
  discovery,
  type Plugin,
} from "../../core/mod.ts";

const address = addressField().describe("The node's address: host:port or scheme://host:port.");

const seed = z.union([
  address,
  z.strictObject({
    id: z.string().refine(isNodeId, "must be 1 to 63 characters from a-z 0-9 . _ -").optional()
      .describe("The node's id, if known."),
    address,
  }),
]);

const config = z.strictObject({
  seeds: z.array(seed).max(1000).default([])
    .describe("Addresses of the seed nodes to connect to."),
});

const toNode = (entry: z.output<typeof seed>): DiscoveredNode =>
  typeof entry === "string"
    ? { addresses: [entry] }
    : { addresses: [entry.address], ...(entry.id === undefined ? {} : { id: entry.id }) };

/** The static discovery plugin. */
const plugin: Plugin<Discovery> = definePlugin({
  name: "static",
  summary: "Discovers nodes from a static list of seed addresses.",
  provides: discovery,
  needs: {},
  config: config.meta({ "x-remote": ["seeds"] }),
  permissions: ({ seeds }) => ({
    net: seeds.map((it) => (typeof it === "string" ? it : it.address).replace(/^\w+:\/\//, "")),
  }),
  setup(scope) {
    let nodes = scope.config.seeds.map(toNode);
    const watching = new Condition();
    scope.onReconfigure((next) => {
      nodes = next.seeds.map(toNode);
      watching.changed();
      return true;
    });
    return {
      id: scope.id,
      discover: () => Promise.resolve(nodes),
      watch: (signal) => watching.follow(() => nodes, AbortSignal.any([signal, scope.signal])),
      register: () => Promise.resolve({ [Symbol.asyncDispose]: () => Promise.resolve() }),
    };
  },
});
export default plugin;
