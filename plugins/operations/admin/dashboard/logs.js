/** Log lines: the page with those of all nodes, and the table that a node's page shares. */
// @ts-check
/** @import { LogLine } from "./types.ts" */
import { mayOperate } from "./browse.js";
import { read } from "./state.js";
import {
  badge,
  card,
  choose,
  chosen,
  empty,
  found,
  h,
  heading,
  loaded,
  nodeLink,
  pairs,
  search,
  switches,
  table,
  time,
} from "./ui.js";

const refreshMs = 2000;
const levelTones = { debug: "idle", info: "info", warn: "degraded", error: "unhealthy" };

/** @typedef {Omit<LogLine, "node"> & { node?: string }} Line */

/** @param {Line} line */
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
 * The lines that match the search, newest first.
 * @param {readonly Line[]} lines
 * @param {boolean} namesNodes
 */
export function logTable(lines, namesNodes) {
  /** @param {Line} line */
  const textOf = ({ node = "", level, message, fields }) =>
    `${node} ${level} ${message} ${pairs(fields)}`;
  return table(found(lines, textOf).reverse(), {
    Time: (it) => h("span.mono", time(it.at)),
    ...namesNodes && { Node: (it) => nodeLink(it.node) },
    Level: (it) => badge(levelTones[it.level], it.level),
    Message: messageCell,
  }, "No matching lines. Nodes keep only their latest lines.");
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
  const answer = read(
    "GET /api/v1/cluster/logs",
    { query: { tail: 500, level, request } },
    refreshMs,
  );
  return loaded(answer, ({ lines }) => logTable(lines, true));
}

export function logs() {
  return [
    heading(
      "Logs",
      "The latest lines of all nodes.",
      switches("level", { "": "all", warn: "warnings and errors", error: "errors" }),
      search("Filter lines"),
      requestInput(),
    ),
    card("Log (newest first)", matchingLines()),
  ];
}
