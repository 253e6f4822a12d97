/** Log lines: the page with those of all nodes, and the table that a node's page shares. */
// @ts-check
/** @import { LogLine } from "./types.ts" */
import { mayOperate } from "./browse.js";
import { clusterNow, read } from "./state.js";
import {
  badge,
  card,
  choose,
  chosen,
  empty,
  h,
  heading,
  loaded,
  nodeLink,
  nodeSelector,
  pairs,
  search,
  searchWords,
  switches,
  table,
  time,
} from "./ui.js";

const refreshMs = 2000;
const nodeRefreshMs = 700;
const maxLines = 500;
/** The longest search that a node accepts. A longer pasted line is found by its start. */
const maxSearchLength = 255;
/** The time and the node of a pasted row, which are not in the text that nodes search. */
const rowStart = /^.*?\d:\d\d:\d\d.*? (?=(debug|info|warn|error) )/;
const levelTones = { debug: "idle", info: "info", warn: "degraded", error: "unhealthy" };

/** @param {LogLine} line */
function messageCell({ message, fields }) {
  const { stack, requestId, ...others } = fields;
  const href = `#/logs?${new URLSearchParams({ request: `${requestId}` })}`;
  return [
    h("span.wrap", message, " ", h("span.mono.quiet", pairs(others))),
    requestId !== undefined && h("div", h("a.mono.wrap", { href }, pairs({ requestId }))),
    stack !== undefined && h("pre", { tabIndex: 0 }, `${stack}`),
  ];
}

/**
 * The latest lines that match the search, newest first. The nodes search all that they keep.
 * @param {{ node?: string, level?: string | undefined, request?: string | undefined }} filter
 */
export function logTable(filter) {
  const node = filter.node ?? (chosen("node") || undefined);
  const search = searchWords().join(" ").replace(rowStart, "").slice(0, maxSearchLength) ||
    undefined;
  const query = { ...filter, node, search, tail: maxLines };
  const answer = read(
    "GET /api/v1/cluster/logs",
    { query },
    filter.node ? nodeRefreshMs : refreshMs,
  );
  return loaded(answer, ({ lines }) => [
    table(lines.toReversed(), {
      Time: (it) => h("span.mono", time(it.at)),
      ...!filter.node && { Node: (it) => nodeLink(it.node) },
      Level: (it) => badge(levelTones[it.level], it.level),
      Message: messageCell,
    }, "No matching lines. Nodes keep only their latest lines."),
    lines.length >= maxLines && empty(`These are the last ${maxLines}. Search for earlier lines.`),
  ]);
}

function requestInput() {
  return h("input", {
    "aria-label": "Request id",
    placeholder: "Request id",
    value: chosen("request"),
    onInput: ({ currentTarget }) => choose("request", currentTarget.value.trim()),
  });
}

function matchingLines() {
  if (!mayOperate()) return empty("Logs need the scope operate.");
  if (!/^[\w.-]{0,64}$/.test(chosen("request"))) {
    return empty("A request id is the value of a response's header mycnet-request-id.");
  }
  const level = chosen("level") || undefined;
  const request = chosen("request") || undefined;
  return logTable({ level, request });
}

export function logs() {
  return [
    heading(
      "Logs",
      "The latest lines of all nodes.",
      switches("level", { "": "all", warn: "warnings and errors", error: "errors" }),
      nodeSelector(clusterNow().nodes.filter(({ type }) => type !== "hyphae")),
      search("Filter by text"),
      requestInput(),
    ),
    card("Log (newest first)", matchingLines()),
  ];
}
