/** The page of one node: its failing checks and its views. */
// @ts-check
/** @import { ClusterNode } from "./types.ts" */
import { actionButtons } from "./actions.js";
import { mayOperate } from "./browse.js";
import { chart, loadHistory, units } from "./chart.js";
import { logTable } from "./logs.js";
import { kindOf, reasonOf } from "./plugins.js";
import { methodsOf } from "./series.js";
import { figureColumns } from "./services.js";
import { clusterNow, view } from "./state.js";
import {
  badge,
  bytes,
  card,
  chosen,
  code,
  count,
  empty,
  figure,
  h,
  heading,
  loaded,
  ms,
  nodeLink,
  percent,
  releaseOf,
  search,
  since,
  standing,
  switches,
  table,
  time,
  toneOf,
  where,
} from "./ui.js";

/** @param {ClusterNode} node */
function links({ id }) {
  return card(
    "Peers and links",
    loaded(view("peers", id), ({ peers }) =>
      table(
        peers.filter((it) => it.state !== "left").flatMap((peer) =>
          (peer.links.length === 0 ? [undefined] : peer.links).map((link) => ({ peer, link }))
        ),
        {
          Peer: ({ peer }) => nodeLink(peer.id),
          Health: ({ peer }) =>
            h(
              "span.list",
              peer.vitals ? badge(peer.health, standing(peer)) : badge("idle", "never connected"),
              peer.state === "alive" && peer.vitals?.reason,
            ),
          Path: ({ link }) =>
            link
              ? `${link.via ? `via ${link.via}` : link.transport}, ${link.direction}`
              : "no link",
          Profile: ({ link }) => link?.profile.wanted.name,
          "#Round trip": ({ link }) => ms(link?.roundTripMs),
          "#Loss": ({ peer }) => percent(peer.vitals?.loss),
          "#Phi": ({ peer }) => peer.vitals?.phi?.toFixed(1),
          "#Sent": ({ link }) => bytes(link?.bytesSent),
          "#Received": ({ link }) => bytes(link?.bytesReceived),
          "#Age": ({ link }) => link && since(link.since),
        },
      )),
  );
}

/** @type {Record<string, string>} */
const routeTones = { candidate: "healthy", failing: "unhealthy", avoided: "degraded" };

/** @param {ClusterNode} node */
function calls(node) {
  return [
    card(
      "Incoming calls",
      table(methodsOf(node).map((it) => ({ ...it, all: [it] })), {
        Method: (it) =>
          h(
            "a",
            { href: `#/services/${it.service}?method=${it.method}` },
            `${it.service}/${it.method}`,
          ),
        ...figureColumns,
      }),
    ),
    card(
      "Routing of outgoing calls",
      loaded(view("routing", node.id), ({ routes }) =>
        table(
          routes.flatMap((route) => route.nodes.map((it) => ({ ...route, ...it }))),
          {
            Service: (it) => it.service,
            Balancer: (it) => it.balancer,
            Server: (it) => nodeLink(it.node),
            Status: (it) => badge(routeTones[it.standing] ?? "idle", it.standing),
            Reason: (it) => it.why,
            "#Calls": (it) => count(it.calls),
          },
        )),
    ),
  ];
}

/** @param {ClusterNode} node */
function plugins({ id }) {
  const reports = view("health", id).value?.node.reports ?? {};
  return card(
    "Plugins",
    loaded(view("plugins", id), ({ plugins }) =>
      table(plugins, {
        Instance: (it) => it.id,
        Kind: kindOf,
        Why: reasonOf,
        Health: ({ id }) =>
          reports[id] &&
          h("span.list", badge(reports[id].status), h("span.wrap", reports[id].reason)),
        "#Startup time": (it) => ms(it.startMs),
      })),
  );
}

/** @param {ClusterNode} node */
function configuration({ id }) {
  return loaded(view("config", id), ({ running, changes }) => [
    card(
      "Changes",
      table(changes.toReversed(), {
        Time: (it) => h("span.mono", time(it.at)),
        Key: (it) => h("span.mono", it.key),
        From: (it) => JSON.stringify(it.from),
        To: (it) => JSON.stringify(it.to),
        By: (it) => it.by,
      }, "No changes since the node started."),
    ),
    card("Effective configuration", code(running)),
  ]);
}

/** @param {ClusterNode} node */
function logs({ id }) {
  if (!mayOperate()) return card("Log", empty("Logs need the scope operate."));
  return card(
    "Log (newest first)",
    logTable({ node: id }),
    search("Filter lines"),
  );
}

/** @param {ClusterNode} node */
function resourceFigures({ id }) {
  const { resources, capacity } = view("stats", id, 10_000).value ?? {};
  /** @param {number | undefined} it */
  const cpus = (it) => it === undefined ? count(it) : `${Math.round(it * 1000) / 1000}`;
  /** @type {[string, "cpus" | "memoryBytes" | "diskBytes", typeof cpus][]} */
  const kinds = [["CPUs", "cpus", cpus], ["Memory", "memoryBytes", bytes], [
    "Disk",
    "diskBytes",
    bytes,
  ]];
  return kinds.map(([label, key, format]) =>
    figure(
      label,
      format(resources?.[key]),
      capacity?.[key] !== undefined && h("span.quiet", `configured: ${format(capacity[key])}`),
    )
  );
}

const tabs = new Map(Object.entries({ "": links, calls, plugins, configuration, logs }));

/** @param {string} id */
export function node(id) {
  const node = clusterNow().nodes.find((it) => it.id === id);
  if (node === undefined) return heading(id, "Unknown node.");
  const { type, address, version, failing, health, own } = node;
  const linked = clusterNow().links.filter(({ from, to }) => from === id || to === id);
  const historyNote = type !== "hyphae" && loadHistory(id);
  const checks = failing.map(({ check, status, reason }) =>
    h("p", badge(status), h("b", check), h("span", reason))
  );
  return [
    heading(
      [id, badge(toneOf(node), standing(node))],
      [type, where(node), address, version, releaseOf(node)].filter(Boolean).join(" · "),
      h("a", { href: `#/timeline?node=${id}` }, "Events"),
      actionButtons(node),
    ),
    failing.length > 0 && h(`section.verdict.${health}`, h("h2", "Failing checks"), checks),
    type !== "hyphae" && [
      h(
        ".charts",
        chart("Calls", `calls ${id}`, units.rate),
        chart("CPU (100% is one core)", `cpu ${id}`, units.cpu),
      ),
      historyNote,
    ],
    own
      ? [
        h(
          ".figures",
          figure(
            "Uptime",
            since(own.startedAt),
            h("span.quiet", own.supervised ? "supervised" : "not supervised"),
          ),
          figure("Log level", own.logLevel),
          resourceFigures(node),
        ),
        switches("tab", Object.fromEntries([...tabs].map(([key, { name }]) => [key, name]))),
        (tabs.get(chosen("tab")) ?? links)(node),
      ]
      : card(
        "As seen by its peers",
        table(linked, {
          Peer: (it) => nodeLink(it.from),
          Health: (it) => badge(it.health),
          Profile: (it) => it.profile,
          "#Round trip": (it) => ms(it.roundTripMs),
          "#Traffic": (it) => `${bytes(it.byteRate)}/s`,
        }, "No node has a link to it."),
      ),
  ];
}
