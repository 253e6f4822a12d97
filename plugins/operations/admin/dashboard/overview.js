/** The overview page: cluster health, the application, charts, nodes and recent events. */
// @ts-check
/** @import { ClusterNode } from "./types.ts" */
import { application } from "./application.js";
import { chart, loadHistory, spark, units } from "./chart.js";
import { methodsOf, valuesOf } from "./series.js";
import { figureColumns, isFailing } from "./services.js";
import { clusterNow, state } from "./state.js";
import { latest } from "./timeline.js";
import {
  badge,
  card,
  chosen,
  count,
  empty,
  found,
  h,
  heading,
  ofNodes,
  percent,
  plural,
  releaseOf,
  search,
  standing,
  sum,
  switches,
  table,
  toneOf,
  where,
  worstFirst,
} from "./ui.js";

/** With more nodes than this, only the least healthy get tiles, and all appear in the mosaic. */
const maxTiles = 24;
const maxProblems = 5;

/** @param {readonly ClusterNode[]} nodes */
function verdict(nodes) {
  if (!state.isLive) return h("section.verdict.idle", h("h2", "The cluster's health is unknown"));
  const unwell = nodes.filter(({ health }) => health !== "healthy").sort(worstFirst);
  if (unwell.length === 0) {
    return h(
      "section.verdict.healthy",
      h("h2", nodes.length === 1 ? "The node is healthy" : `All ${nodes.length} nodes are healthy`),
    );
  }
  const counts = [...Map.groupBy(unwell, (it) => it.health)].map(([health, all]) =>
    `${plural(all.length, "node")} ${health}`
  );
  const rows = unwell.slice(0, maxProblems).map(({ id, health, failing: [{ check, reason }] }) =>
    h(
      "a",
      { key: id, href: `#/node/${id}` },
      badge(health, id),
      h("b", check),
      h("span", reason),
      "→",
    )
  );
  if (unwell.length > maxProblems) rows.push(h("p", `${unwell.length - maxProblems} more`));
  if (unwell.some(({ failing }) => failing.some((it) => it.refusesWrites))) {
    const title = `The cluster refuses writes: ${counts.join(", ")}`;
    return h("section.verdict.unhealthy", h("h2", title), rows);
  }
  return h(`section.verdict.${unwell[0].health}`, h("h2", counts.join(", ")), rows);
}

/** @param {ClusterNode} node */
function tile(node) {
  const { id, type, own } = node;
  const about = own
    ? [
      h("span", h("b", count(sum(methodsOf(node), (it) => it.callRate))), " calls/s"),
      h("span", h("b", percent(own.cpu)), " CPU"),
    ]
    : type === "hyphae"
    ? "as seen by its peers"
    : "no statistics";
  return h(
    `a.card.tile.${toneOf(node)}`,
    { key: id, href: `#/node/${id}` },
    h(".row", h("h3", id), badge(toneOf(node), standing(node))),
    h(".row.quiet", [type, where(node), releaseOf(node)].filter(Boolean).join(" · ")),
    h(".row.quiet", about),
    type !== "hyphae" && spark(`calls ${id}`),
  );
}

/**
 * One square per node. Keyboard users have the search and the tiles instead.
 * @param {readonly ClusterNode[]} nodes
 */
function mosaic(nodes) {
  return h(
    ".card.mosaic",
    { "aria-hidden": true },
    nodes.map((it) =>
      h(`a.${toneOf(it)}`, {
        href: `#/node/${it.id}`,
        title: `${it.id}: ${standing(it)}`,
        tabIndex: -1,
      })
    ),
  );
}

/** The failing methods first, then by error rate and call rate. @param {readonly ClusterNode[]} nodes */
function busiest(nodes) {
  /** @typedef {{ all: ReturnType<typeof methodsOf> }} Row */
  const methods = Map.groupBy(nodes.flatMap(methodsOf), (it) => `${it.service}/${it.method}`);
  /** @type {(a: Row, b: Row, rate: "errorRate" | "callRate") => number} */
  const more = (a, b, rate) => sum(b.all, (it) => it[rate]) - sum(a.all, (it) => it[rate]);
  const rows = [...methods].map(([name, all]) => ({ name, all })).sort((a, b) =>
    Number(isFailing(b.all)) - Number(isFailing(a.all)) || more(a, b, "errorRate") ||
    more(a, b, "callRate")
  );
  return table(rows.slice(0, 5), {
    Method: ({ name }) => h("a", { href: `#/services/${name.replace("/", "?method=")}` }, name),
    ...figureColumns,
  }, "No calls yet.");
}

export function overview() {
  const { at, cluster, nodes, links } = clusterNow();
  const historyNote = loadHistory();
  const present = nodes.filter((it) => it.state !== "left");
  const byState = Map.groupBy(nodes, (it) => it.state);
  const states = [...byState].map(([name, all]) => [name, `${name} ${all.length}`]).sort();
  const matching = found(
    chosen("state") ? nodes.filter((it) => it.state === chosen("state")) : present,
    (it) => `${it.id} ${it.type} ${where(it)} ${it.health} ${releaseOf(it)}`,
  );
  // A whole id finds that node alone, since it may be a part of many others.
  const named = matching.find(({ id }) => id === chosen("q").trim());
  const shown = named ? [named] : matching;
  const isLarge = shown.length > maxTiles;
  const tiles = (isLarge ? shown.toSorted(worstFirst).slice(0, maxTiles) : shown).map(tile);
  return [
    heading(
      `Cluster ${cluster}`,
      `${plural(present.length, "node")}, ${plural(links.length, "link")}`,
    ),
    verdict(present),
    application(),
    h(
      ".charts",
      chart("Calls", "calls", units.rate),
      chart(
        "Errors",
        "errors",
        units.rate,
        valuesOf("errors", at).some(Boolean) ? "unhealthy" : "idle",
      ),
      chart("Highest p99 latency", "p99", units.latency),
      chart("Traffic", "bytes", units.traffic),
    ),
    historyNote,
    h(
      ".split",
      h(
        "section.stack",
        h(
          ".heading",
          h("h2", "Nodes"),
          h(
            ".tools",
            switches("state", { "": "current", ...Object.fromEntries(states) }),
            search("Find a node"),
          ),
        ),
        isLarge && ofNodes(shown, mosaic),
        shown.length === 0 ? empty("No matching nodes.") : h(".tiles", tiles),
        card("Busiest methods", busiest(present), h("a", { href: "#/services" }, "View all")),
      ),
      card("Recent events", latest(8), h("a", { href: "#/timeline" }, "View all")),
    ),
  ];
}
