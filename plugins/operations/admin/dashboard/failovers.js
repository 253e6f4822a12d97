/** The failover records on the timeline page. */
// @ts-check
/** @import { FailoverStatus } from "./types.ts" */
import { view } from "./state.js";
import {
  badge,
  card,
  chosen,
  h,
  loaded,
  ms,
  nodeLink,
  selectedCard,
  since,
  table,
  time,
} from "./ui.js";

const refreshMs = 3000;
/** The number of records above the events. */
const maxRecent = 5;

/** @param {unknown} id */
export const failoverAddress = (id) => `#/timeline?failover=${encodeURIComponent(`${id}`)}`;

/** Summarizes a record, or its event. @param {{ held?: unknown, tookMs?: unknown }} record */
export function movedText({ held, tookMs }) {
  const parts = Object.entries(held ?? {}).map(([kind, count]) => `${kind}: ${count}`);
  return parts.length === 0 ? "nothing moved" : `${parts.join(", ")} in ${ms(Number(tookMs))}`;
}

/** @param {readonly FailoverStatus[]} records */
function recordTable(records) {
  return table(records, {
    Detected: (it) => h("a.mono", { href: failoverAddress(it.id) }, time(it.detectedAt)),
    "#Age": (it) => since(it.detectedAt),
    Node: (it) => nodeLink(it.node),
    Now: (it) => it.isDown ? badge("unhealthy", "down") : undefined,
    Moved: (it) => h("span.wrap", movedText(it)),
    Pending: ({ pending }) => pending.length > 0 ? badge("unhealthy", pending.length) : undefined,
    "First sign": (it) => h("span.wrap", it.reason),
  });
}

/** @param {FailoverStatus} record */
function moveTable({ pending, moves }) {
  const waiting = pending.map((it) => ({ ...it, to: undefined, count: 1, tookMs: undefined }));
  return table([...waiting, ...moves], {
    Kind: (it) => it.kind,
    Name: (it) => h("span.mono.wrap", it.name),
    "#Count": (it) => it.count,
    To: (it) => it.to ?? badge("unhealthy", "not taken over yet"),
    "#After": (it) => ms(it.tookMs),
  }, "No other node took over any of its work.");
}

/** The selected record with its takeovers, or else the latest records. */
export function failovers() {
  const id = chosen("failover");
  const result = view("failovers", undefined, refreshMs);
  if (id === "") {
    const records = result.value?.failovers ?? [];
    const all = h("a", { href: failoverAddress("all") }, `Show all ${records.length}`);
    return records.length > 0 &&
      card(
        "Failovers",
        recordTable(records.slice(0, maxRecent)),
        records.length > maxRecent && all,
      );
  }
  return loaded(result, ({ failovers, unread }) => {
    if (id === "all") return card("Failovers", recordTable(failovers));
    const record = failovers.find((it) => `${it.id}` === id);
    if (record === undefined) return h("p.note.degraded", `Failover ${id} is no longer retained.`);
    return [
      selectedCard(
        id,
        `Failover of ${record.node}`,
        recordTable([record]),
        h("a", { href: "#/timeline" }, "Close"),
      ),
      record.isDown && unread.length > 0 &&
      h("p.note.degraded", `More work may be pending. Could not read: ${unread.join(", ")}.`),
      card("Takeovers", moveTable(record)),
    ];
  });
}
