/**
 * The map page. Nodes are placed on a circle by datacenter and rack, and links are drawn as chords.
 * The layout is stable while membership is unchanged, and no link crosses a node.
 */
// @ts-check
/** @import { Child, ClusterLink, ClusterNode } from "./types.ts" */
import { paths } from "./paths.js";
import { clusterNow } from "./state.js";
import {
  badge,
  bytes,
  card,
  choose,
  chosen,
  h,
  heading,
  ms,
  nodeLink,
  nodeLinks,
  nodeSelector,
  ofNodes,
  standing,
  table,
  toneOf,
  where,
  worstFirst,
} from "./ui.js";

/** @typedef {Pick<ClusterLink, "from" | "to" | "health"> & Partial<ClusterLink>} Chord */

const radius = 205;
const maxNamed = 48;
const maxChords = 300;
const maxMatrix = 16;

/** @param {number} angle */
const point = (angle, r = radius) =>
  [Math.sin(angle) * r, -Math.cos(angle) * r].map((it) => Math.round(it * 10) / 10);
/** @param {ClusterNode} node */
const siteOf = (node) => node.datacenter ?? (node.type === "hyphae" ? "clients" : "servers");
/** @param {ClusterNode} node */
const rackOf = (node) => `${siteOf(node)} ${node.rack ?? ""}`;

/**
 * An arc around some neighbours, with its name written along it and never upside down.
 * @param {string} kind
 * @param {number} r
 * @param {string} name
 * @param {number} from
 * @param {number} to
 */
function band(kind, r, name, from, to) {
  const isLow = Math.cos((from + to) / 2) < 0;
  const [a, b] = isLow ? [to, from] : [from, to];
  const d = `M${point(a, r)}A${r},${r} 0 ${+(to - from > Math.PI)} ${+!isLow} ${point(b, r)}`;
  const id = `${kind}${from.toFixed(4)}`;
  const fits = (to - from) * r > name.length * 9;
  return h(
    `g.${kind}`,
    h("path", { id, d }),
    fits && h("text", { dy: 4 }, h("textPath", { href: `#${id}`, startOffset: "50%" }, name)),
  );
}

/**
 * @param {ClusterNode} node
 * @param {number} angle
 * @param {number} among
 */
function dot(node, angle, among) {
  const [[cx, cy], [x, y]] = [point(angle), point(angle, radius + 43)];
  const r = Math.max(node.health === "healthy" ? 1.5 : 5, Math.min(13, 400 / among));
  const onClick = () => choose("node", chosen("node") === node.id ? "" : node.id);
  const turn = among > 16 ? (angle * 180 / Math.PI) % 180 - 90 : 0;
  const name = node.id.length > 9 ? `…${node.id.slice(-8)}` : node.id;
  return h(
    `g.dot.${toneOf(node)}.${node.type}`,
    { key: node.id, onClick },
    h("title", `${node.id}: ${standing(node)} ${node.type} ${where(node)}`),
    h("circle", { cx, cy, r }),
    among <= maxNamed && h("text", { x, y, dy: 4, transform: `rotate(${turn} ${x} ${y})` }, name),
  );
}

/** @param {readonly ClusterNode[]} nodes */
function anglesOf(nodes) {
  const angles = new Map(nodes.map(({ id }, i) => [id, (i + 0.5) * 2 * Math.PI / nodes.length]));
  return {
    /** @param {string} id */
    has: (id) => angles.has(id),
    /** @param {string} id */
    get: (id) => angles.get(id) ?? 0,
  };
}

/** Draws the least healthy nodes on top. @param {readonly ClusterNode[]} nodes */
function dots(nodes) {
  const angles = anglesOf(nodes);
  return h(
    "g",
    nodes.toSorted(worstFirst).reverse().map((it) => dot(it, angles.get(it.id), nodes.length)),
  );
}

/**
 * @param {readonly ClusterNode[]} nodes
 * @param {readonly ClusterLink[]} links
 * @param {readonly Chord[]} cuts
 */
function circle(nodes, links, cuts) {
  const step = 2 * Math.PI / nodes.length;
  const angles = anglesOf(nodes);
  /**
   * @param {string} kind
   * @param {number} r
   * @param {(node: ClusterNode) => string} keyOf
   * @param {(node: ClusterNode) => string | undefined} nameOf
   */
  const bands = (kind, r, keyOf, nameOf) =>
    [...Map.groupBy(nodes, keyOf).values()].filter(([it]) => nameOf(it)).map((all) => {
      const half = step / 2 - Math.min(0.02, step / 3);
      return band(
        kind,
        r,
        nameOf(all[0]) ?? "",
        angles.get(all[0].id) - half,
        angles.get(all[all.length - 1].id) + half,
      );
    });
  const busiest = links.reduce((most, it) => Math.max(most, it.byteRate), 10_000);
  /** @type {Chord[]} */
  const all = [...cuts, ...links].filter((it) => angles.has(it.from) && angles.has(it.to));
  const chords = all.slice(0, maxChords).map(
    ({ from, to, via, health, byteRate = 0, roundTripMs, profile }) => {
      const [a, b] = [point(angles.get(from)), point(angles.get(to))];
      /** @param {number} share */
      const inward = (share) => a.map((it, i) => (it + b[i]) * share);
      const [x, y] = inward(0.35);
      const kind = health !== "healthy" ? health : via ? "degraded.relayed" : "info";
      const about = profile
        ? `${ms(roundTripMs)}, ${bytes(byteRate)}/s, ${profile}`
        : "unreachable";
      return h(
        `g.chord.${kind}`,
        h("title", `${from} – ${to}: ${about}`),
        h("path", {
          d: `M${a}Q${inward(0.2)} ${b}`,
          "stroke-width": 1.2 + Math.round(8 * byteRate / busiest) / 2,
        }),
        profile && (via || all.length <= 12) &&
          h("text", { x, y, dy: 4 }, via ? `via ${via}` : ms(roundTripMs)),
      );
    },
  );
  return h(
    "svg.map",
    {
      viewBox: "-340 -340 680 680",
      role: "img",
      "aria-label": "Map of nodes and links. The Links table has the same data.",
    },
    h("g", bands("site", 320, siteOf, siteOf)),
    h("g", bands("rack", 295, rackOf, (it) => it.rack)),
    h(all.length > 60 ? "g.dense" : "g", chords.reverse()),
    ofNodes(nodes, dots),
  );
}

/** @type {["misses" | "relayed" | "reaches", string, string][]} */
const marks = [["misses", "unhealthy", "✕"], ["relayed", "degraded", "↷"], [
  "reaches",
  "healthy",
  "✓",
]];

const reachLabels = {
  misses: "unreachable",
  relayed: "relayed",
  reaches: "direct",
  unknown: "unknown",
};

/** @param {readonly ClusterNode[]} nodes */
function matrix(nodes) {
  /** @type {(from: string, to: string) => Child} */
  const cell = (from, to) => {
    const [word, tone, mark] = marks.find(([it]) => clusterNow().reach[from]?.[it]?.includes(to)) ??
      ["unknown", "idle", ""];
    return from === to
      ? h("td")
      : h(`td.${tone}`, { title: `${from} to ${to}: ${reachLabels[word]}` }, mark);
  };
  const rows = nodes.filter(({ type }) => type !== "hyphae").map(({ id }) =>
    h("tr", h("th", { scope: "row" }, nodeLink(id)), nodes.map((it) => cell(id, it.id)))
  );
  const head = h("tr", h("td"), nodes.map(({ id }) => h("th", { scope: "col" }, h("span", id))));
  return [
    h(".scroll", { tabIndex: 0 }, h("table.matrix", h("thead", head), h("tbody", rows))),
    h(
      "p.legend.quiet",
      "Each row is reported by that node. Grey: not attempted, or the node is not responding.",
    ),
  ];
}

export function map() {
  const { reach, halfConnected } = clusterNow();
  const present = clusterNow().nodes.filter((it) => it.state !== "left");
  const nodes = [...Map.groupBy(present, rackOf)].sort(([a], [b]) => a < b ? -1 : 1).flatMap((
    [, it],
  ) => it);
  const focus = chosen("node");
  /** @param {Chord} link */
  const isShown = ({ from, to, via }) =>
    focus === "" || from === focus || to === focus || via === focus;
  const links = clusterNow().links.filter(isShown).sort((a, b) =>
    worstFirst(a, b) || Number(!a.via) - Number(!b.via)
  );
  const cuts = Object.entries(reach).flatMap(([from, { misses }]) =>
    misses.map((to) => /** @type {Chord} */ ({ from, to, health: "unhealthy" }))
  ).filter(isShown);
  const picker = nodeSelector(present, "Show links of");
  return [
    heading("Map", "Datacenters, racks, and the links between nodes.", picker),
    h(
      ".split",
      h(
        ".card",
        circle(nodes, links, cuts),
        h(
          "p.legend",
          badge("info", "link (width shows traffic)"),
          badge("degraded", "relayed or slow"),
          badge("unhealthy", "unreachable"),
          h("span.quiet", "● sclerotia ○ rhizomorph ◌ hyphae"),
          links.length + cuts.length > maxChords &&
            h(
              "span.quiet",
              `Showing the ${maxChords} least healthy links. Select a node to see its links.`,
            ),
        ),
      ),
      h(
        ".stack",
        nodes.length <= maxMatrix && card("Reachability", matrix(nodes)),
        card(
          "Partially connected nodes",
          table(halfConnected, {
            Node: (it) => nodeLink(it.id),
            "No direct link to": (it) => nodeLinks(it.apart),
          }, "None detected."),
        ),
      ),
    ),
    paths(focus || clusterNow().seenFrom),
    card(
      "Links",
      table(links, {
        Between: (it) => nodeLinks([it.from, it.to]),
        Health: (it) => badge(it.health),
        Path: (it) => it.via ? `via ${it.via}` : it.transport,
        Profile: (it) => it.profile,
        "#Round trip": (it) => ms(it.roundTripMs),
        "#Traffic": (it) => `${bytes(it.byteRate)}/s`,
      }),
    ),
  ];
}
