/** The plugins page: what runs on each node and why, and what the links have negotiated. */
// @ts-check
/** @import { Child, ClusterNode, ViewTypes } from "./types.ts" */
import { clusterNow, read } from "./state.js";
import {
  badge,
  card,
  chosen,
  h,
  heading,
  nodeSelector,
  ofSelectedNode,
  switches,
  table,
} from "./ui.js";

/** @typedef {ViewTypes["plugins"]["plugins"][number]} RunningPlugin */

/** Each node takes two of the 32 requests that `read` keeps. */
const maxNodes = 12;
const refreshMs = 5000;
/** The kernel runs these too, but they are no entries of `mycnet.plugins`. */
const internalIds = ["settings", "node", "program"];
/** The kinds that are made to be replaced. They are listed first. */
const mainKinds = ["transport", "discovery", "balancer", "spore-exchange", "memory-exchange"];
const nodeTypes = ["sclerotia", "rhizomorph", "hyphae"];

/**
 * Reads a view that every node with the `views` plugin has.
 * @template {"plugins" | "peers"} Name
 * @param {Name} view
 * @param {string} id
 */
function viewOf(view, id) {
  const answer = read("GET /api/v1/cluster/nodes/:id/:view", { params: { id, view } }, refreshMs);
  return /** @type {import("./types.ts").Loaded<ViewTypes[Name]>} */ (answer);
}

/** Returns a node's plugins, or undefined until it has answered. @param {string} id */
export const pluginsOf = (id) => viewOf("plugins", id).value?.plugins;

/** Names kinds as `mycnet plugins` does. @param {RunningPlugin} plugin */
export function kindOf({ provides }) {
  return /^spores\.(exchange|latent)$/.test(provides)
    ? "spore-exchange"
    : `${provides}`.replace(/^mycnet\./, "");
}

/** @param {RunningPlugin} plugin */
export function reasonOf({ reason }) {
  return reason?.by === undefined ? reason?.kind ?? "runs" : `needed by ${reason.by}`;
}

/** @param {RunningPlugin} plugin */
const isDeclared = ({ reason }) => reason?.kind === "declared";

/** @param {RunningPlugin} plugin */
function rankOf(plugin) {
  const at = mainKinds.indexOf(kindOf(plugin));
  return at < 0 ? mainKinds.length : at;
}

/** One row for each plugin, and one column for each node. @param {readonly ClusterNode[]} nodes */
function pluginTable(nodes) {
  const running = nodes.flatMap(({ id }) =>
    (pluginsOf(id) ?? []).filter((it) => !internalIds.includes(it.id))
      .map((plugin) => ({ node: id, plugin }))
  );
  const rows = [...Map.groupBy(running, ({ plugin }) => `${plugin.id} ${plugin.plugin}`).values()]
    .filter((row) => chosen("show") === "" || row.some((it) => isDeclared(it.plugin)))
    .sort(([a], [b]) => rankOf(a.plugin) - rankOf(b.plugin));
  /** @type {Record<string, (row: typeof running) => Child>} */
  const columns = {
    Plugin: ([{ plugin: { id, plugin } }]) => h("b", id === plugin ? id : `${id} (${plugin})`),
    Kind: ([{ plugin }]) => kindOf(plugin),
  };
  for (const { id, type } of nodes) {
    columns[`${id} · ${type}`] = (row) => {
      const plugin = row.find(({ node }) => node === id)?.plugin;
      if (plugin === undefined) return pluginsOf(id) === undefined ? "?" : undefined;
      return isDeclared(plugin) ? badge("info", "declared") : h("span.quiet", reasonOf(plugin));
    };
  }
  return table(rows, columns, running.length === 0 ? "No node has answered." : "None.");
}

/** One row for each outcome within a pair of node types. @param {readonly ClusterNode[]} nodes */
function profileTable(nodes) {
  const links = nodes.flatMap((node) =>
    (viewOf("peers", node.id).value?.peers ?? []).flatMap((peer) =>
      peer.links.map(({ transport, profile: { wanted, inForce } }) => ({
        ends: [node.id, peer.id].sort().join(" "),
        terms: {
          pair: nodeTypes.flatMap((type) => [node.type, peer.type].filter((it) => it === type)),
          profile: wanted.name,
          transport,
          encryption: inForce.encryption,
          compression: inForce.compression === "none"
            ? "none"
            : `${inForce.compression}, ${wanted.compression}`,
          delivery: inForce.reliability,
        },
      }))
    )
  );
  const rows = [...Map.groupBy(links, ({ terms }) => JSON.stringify(terms))]
    .sort(([a], [b]) => b.localeCompare(a))
    .map(([, all]) => ({ ...all[0].terms, pairs: new Set(all.map(({ ends }) => ends)).size }));
  return table(rows, {
    "Node types": (it) => h("b", it.pair.join(" – ")),
    Profile: (it) => it.profile,
    Transport: (it) => it.transport,
    Encryption: (it) => it.encryption,
    Compression: (it) => it.compression,
    Delivery: (it) => it.delivery,
    "#Pairs of nodes": (it) => it.pairs,
  }, "No links.");
}

export function plugins() {
  const present = clusterNow().nodes.filter(({ state }) => state !== "left");
  const reporting = present.filter(({ own }) => own);
  const answering = ofSelectedNode(reporting, (it) => it.id);
  const byType = [...Map.groupBy(answering, ({ type }) => type).values()];
  const shown = answering.length <= maxNodes
    ? answering
    : byType.flatMap((all) => all.slice(0, Math.floor(maxNodes / byType.length)));
  const errors = shown.flatMap(({ id }) => {
    const { error } = viewOf("plugins", id);
    return error === undefined ? [] : h("p.note.unhealthy", `${id}: ${error}`);
  });
  return [
    heading(
      "Plugins",
      "What the kernel of each node runs and why, and what the links have negotiated.",
      nodeSelector(reporting),
    ),
    errors,
    card("Negotiated profiles", profileTable(shown)),
    card(
      "Plugins by node",
      pluginTable(shown),
      switches("show", { "": "all", declared: "declared" }),
    ),
    chosen("node") === "" && shown.length < present.length && h(
      "p.quiet",
      `Showing ${shown.length} of ${present.length} nodes. Client nodes, unresponsive nodes and ` +
        "nodes without the views plugin report no plugins.",
    ),
  ];
}
