/** Session types and other replication logs: shards, owners, backups, lag and hot keys. */
// @ts-check
/** @import { ClusterLog, CopyStatus, ShardStatus } from "./types.ts" */
import { sessionIndexes } from "./session_indexes.js";
import { sessionKeys } from "./session_keys.js";
import { read, view } from "./state.js";
import { displayName } from "./stores.js";
import { badge, card, chosen, count, h, heading, loaded, nodeLink, table } from "./ui.js";

const refreshMs = 3000;

/** @param {readonly ShardStatus[]} shards */
function lagOf(shards) {
  const lags = shards.flatMap((it) => it.copies.flatMap(({ lag }) => lag ?? []));
  return lags.length === 0 ? undefined : count(Math.max(...lags));
}

/** @type {(id: string, note: string) => ReturnType<typeof h>} */
const annotatedLink = (id, note) => h("a", { href: `#/node/${id}` }, id + note);

/** @param {readonly CopyStatus[]} copies */
function copyList(copies) {
  if (copies.length === 0) return undefined;
  const note = { primary: "", backup: "", "catching up": " (catching up)", lost: " (lost)" };
  return h("span.list", copies.map(({ node, role }) => annotatedLink(node, note[role])));
}

/** @param {readonly ClusterLog[]} logs */
function typeTable(logs) {
  return table(logs, {
    Name: ({ name }) => h("a", { href: `#/sessions?${new URLSearchParams({ type: name })}` }, name),
    State({ shards }) {
      const { length } = shards.filter((it) => it.problem !== undefined);
      return length > 0
        ? badge("unhealthy", `${length} unavailable`)
        : badge("healthy", "available");
    },
    Durability: (it) => it.durability,
    "#Shards": (it) => it.shards.length,
    "#Max lag": (it) => lagOf(it.shards),
    "#In memory": (it) => it.isSessionType ? count(it.sessionsInMemory) : undefined,
    Owners({ shards }) {
      const owners = Map.groupBy(shards.flatMap((it) => it.copies.slice(0, 1)), (it) => it.node);
      const sorted = [...owners].sort(([a], [b]) => a < b ? -1 : 1);
      return h("span.list", sorted.map(([id, it]) => annotatedLink(id, ` (${it.length})`)));
    },
  }, "No session types. Create one with node.host().");
}

/** @param {ClusterLog} log */
function details(log) {
  const { name, shards, hotKeys, isSessionType } = log;
  const problemsFirst = shards.toSorted((a, b) => Number(!a.problem) - Number(!b.problem));
  return [
    // Users' data is read only for a type that the operator has selected.
    isSessionType && name === chosen("type") && [sessionIndexes(log), sessionKeys(name)],
    isSessionType && card(
      `Hot keys of ${name}`,
      table(hotKeys, {
        Key: (it) => h("span.mono.wrap", displayName(it.key)),
        "#Calls/s": (it) => count(it.callsPerSecond),
        Owner: (it) => nodeLink(it.node),
      }, "No recent calls."),
    ),
    card(
      `Shards of ${name}`,
      table(problemsFirst, {
        "#Shard": (it) => it.shard,
        "#Epoch": (it) => it.epoch,
        Owner: (it) => copyList(it.copies.slice(0, 1)),
        Backups: (it) => copyList(it.copies.slice(1)),
        "#Lag": (it) => lagOf([it]),
        Problem: (it) => it.problem && h("span.wrap", it.problem),
      }),
    ),
  ];
}

function content() {
  const merged = read("GET /api/v1/cluster/sessions", {}, refreshMs);
  return loaded(merged, ({ logs, silent }) => {
    const type = chosen("type");
    const selected = type === "" ? logs[0] : logs.find((it) => it.name === type);
    return [
      silent.map((it) => h("p.note.degraded", `No data from ${it.node}: ${it.reason}`)),
      card("Session types and logs", typeTable(logs)),
      selected && details(selected),
      type !== "" && !selected && h("p.note.degraded", `No node hosts the type ${type}.`),
    ];
  });
}

export function sessions() {
  return [
    heading(
      "Sessions",
      "Select a type to browse its keys and indexes. Lag is the number of entries that a copy is behind its owner.",
    ),
    loaded(
      view("views", undefined, 5000),
      ({ views }) =>
        views.includes("shards") ? content() : h("p.empty", "This node runs no replication log."),
    ),
  ];
}
