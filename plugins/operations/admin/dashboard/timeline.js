/**
 * The timeline page: the events of all nodes. An event's URL contains its time, so the URL works on
 * every node.
 */
// @ts-check
/** @import { ClusterEvent } from "./types.ts" */
/** @import { Moment } from "./moments.js" */
import { failoverAddress, failovers, movedText } from "./failovers.js";
import { momentsOf } from "./moments.js";
import { clusterNow, state } from "./state.js";
import {
  badge,
  card,
  chosen,
  empty,
  found,
  h,
  heading,
  nodeLink,
  nodeLinks,
  nodeSelector,
  ofSelectedNode,
  pairs,
  search,
  since,
  switches,
  table,
  time,
} from "./ui.js";

/** @param {Moment} moment */
function toneOf({ type }) {
  if (/failed|failover|unhealthy|detected|contested/.test(type)) return "unhealthy";
  if (/suspected|degraded|refused|down|retried|alone|lagged/.test(type)) return "degraded";
  return /joined|recovered|healthy|healed|started|backed/.test(type) ? "healthy" : "info";
}

/** @param {Moment} moment */
const titleOf = ({ type }) => type.replaceAll("_", " ");
/** @param {Moment} moment */
const addressOf = ({ at, record }) =>
  record === undefined ? `#/timeline?at=${at}` : failoverAddress(record);
const told = new Set(["id", "at", "type", "node", "seenBy", "link", "reason"]);

/** @param {ClusterEvent} event */
function detailOf(event) {
  if (event.type === "failover") return movedText({ held: event.held, tookMs: event.tookMs });
  const rest = Object.entries(event).filter(([name]) => !told.has(name));
  return `${event.reason ?? ""} ${pairs(Object.fromEntries(rest))}`.trim();
}

/** @type {WeakMap<ClusterEvent[], Moment[]>} */
const merged = new WeakMap();

/** Returns the merged events, newest first. */
function moments() {
  const all = merged.get(state.events) ?? momentsOf(state.events, detailOf);
  merged.set(state.events, all);
  return all;
}

/** A short list of the latest events, without routine ones. @param {number} most */
export function latest(most) {
  const some = moments().filter(({ type }) => !/^(link_|call_|spores_)/.test(type)).slice(0, most);
  if (some.length === 0) return empty("No events yet.");
  return h(
    ".feed",
    some.map((it) =>
      h(
        `a.${toneOf(it)}`,
        { href: addressOf(it) },
        h("span", h("b", it.node), " ", titleOf(it).replace("node ", "")),
        h("span.quiet", `${since(it.at)} ago`),
        h("small.quiet", it.detail || `seen by ${[...it.witnesses].join(", ")}`),
      )
    ),
  );
}

/** @type {Record<string, (moment: Moment) => boolean>} */
const kinds = {
  trouble: (it) => ["unhealthy", "degraded"].includes(toneOf(it)),
  nodes: ({ type }) => /^(node_|partition_|failover)/.test(type),
  links: ({ type }) => type.startsWith("link_"),
  changes: ({ type }) => /^(operator|config)_/.test(type),
};

export function timeline() {
  const at = Number(chosen("at"));
  const all = found(
    ofSelectedNode(moments(), (it) => it.node).filter(kinds[chosen("kind")] ?? Boolean),
    (it) => `${titleOf(it)} ${it.node} ${it.detail} ${it.record ? "failover" : ""}`,
  );
  const index = all.findIndex((it) => it.at <= at);
  const rows = table(all.slice(Math.max(0, index - 5)), {
    Time: (it) =>
      h("a.mono", {
        href: addressOf(it),
        "aria-current": it.at === all[index]?.at ? "time" : undefined,
      }, time(it.at)),
    "#Age": (it) => since(it.at),
    Event: (it) => badge(toneOf(it), titleOf(it)),
    Node: (it) => nodeLink(it.node),
    Details: (it) => h("span.wrap", it.detail),
    "Seen by": (it) => nodeLinks([...it.witnesses]),
  }, "No matching events.");
  const labels = Object.fromEntries(Object.keys(kinds).map((it) => [it, it]));
  return [
    heading(
      "Timeline",
      "Events from all nodes. Each time comes from the clock of the reporting node.",
      switches("kind", { "": "all", ...labels, trouble: "problems" }),
      nodeSelector(clusterNow().nodes),
      search("Filter by text"),
    ),
    failovers(),
    at > 0 && index < 0 && h("p.note.degraded", "Events from that time are no longer retained."),
    card(
      at > 0 ? `Around ${time(at)}` : "Events",
      rows,
      at > 0 && h("a", { href: "#/timeline" }, "Show latest"),
    ),
  ];
}
