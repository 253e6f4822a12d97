/** UI components and formatters. Data from nodes is always rendered as text, never as markup. */
// @ts-check
/** @import { Child, ClusterNode, Loaded, Props } from "./types.ts" */
import { createElement, isValidElement } from "preact";
import { clusterNow, update } from "./state.js";

export { render } from "preact";

/**
 * Turns an object that a node sent in place of a string into text. Preact would skip it at first,
 * but throw when it is replaced, and stop updating the page.
 * @param {unknown} child
 * @returns {Child}
 */
function asChild(child) {
  if (Array.isArray(child)) return child.map(asChild);
  const isData = typeof child === "object" && child !== null && !isValidElement(child);
  return isData ? JSON.stringify(child) : /** @type {Child} */ (child);
}

/**
 * An element: `h("a.quiet", { href }, "text")`. The properties may be left out.
 * @param {string} selector
 * @param {[first?: Props | Child, ...rest: Child[]]} children
 * @returns {import("preact").VNode}
 */
export function h(selector, ...children) {
  const [tag, ...classes] = selector.split(".");
  const [first] = children;
  const hasProps = first?.constructor === Object && !isValidElement(first);
  const given = hasProps ? /** @type {Props} */ (children.shift()) : {};
  // The key keeps a link that has the focus from being reused for another target.
  const props = { key: given.href, class: classes.join(" ") || undefined, ...given };
  return createElement(tag || "div", /** @type {object} */ (props), children.map(asChild));
}

/** @type {Map<unknown, { looks: string, element: Child }>} */
const made = new Map();

/**
 * Caches the result of `draw` until a node looks different, so that Preact can skip it.
 * @param {readonly ClusterNode[]} nodes
 * @param {(nodes: readonly ClusterNode[]) => Child} draw
 */
export function ofNodes(nodes, draw) {
  const looks = nodes.map((it) => it.id + it.state + it.health + it.datacenter + it.rack).join();
  if (made.get(draw)?.looks !== looks) made.set(draw, { looks, element: draw(nodes) });
  return made.get(draw)?.element;
}

/** Parses the current URL's fragment: `#/page/id?query`. */
export function place() {
  const [path, query] = location.hash.slice(2).split("?");
  const [page, id] = path.split("/");
  const isDocs = location.pathname.endsWith("/docs") && location.hash === "";
  return { page: isDocs ? "api" : page, id, path, query: new URLSearchParams(query) };
}

/**
 * Stores a selection in the URL, so that it can be shared.
 * @param {string} name
 * @param {string} value
 */
export function choose(name, value) {
  const { path, query } = place();
  if (value) query.set(name, value);
  else query.delete(name);
  history.replaceState(null, "", `#/${path}${query.size > 0 ? `?${query}` : ""}`);
  update();
}

/** @param {string} name */
export const chosen = (name) => place().query.get(name) ?? "";

/**
 * Like `choose`, for what narrows a list. The list starts again at its first page.
 * @param {string} name
 * @param {string} value
 */
export function filterBy(name, value) {
  choose("after", "");
  choose(name, value);
}

/** @param {string} label */
export function search(label) {
  return h("input", {
    type: "search",
    "aria-label": label,
    placeholder: label,
    value: chosen("q"),
    onInput: ({ currentTarget }) => filterBy("q", currentTarget.value),
  });
}

/** @param {readonly ClusterNode[]} nodes */
const nodeOptions = (nodes) =>
  h("optgroup", { label: "Nodes" }, nodes.map(({ id }) => h("option", { key: id }, id)));

/** Selects one of some nodes, as `node` in the URL. @param {readonly ClusterNode[]} nodes */
export function nodeSelector(nodes, label = "Node") {
  const value = chosen("node");
  return h(
    "select",
    {
      "aria-label": label,
      value,
      onChange: ({ currentTarget }) => filterBy("node", currentTarget.value),
    },
    h("option", { value: "" }, "All nodes"),
    value !== "" && !nodes.some(({ id }) => id === value) && h("option", { key: value }, value),
    ofNodes(nodes, nodeOptions),
  );
}

/**
 * Returns the items of the selected node, or all if none is selected.
 * @template T
 * @param {readonly T[]} items
 * @param {(item: T) => string} nodeOf
 */
export function ofSelectedNode(items, nodeOf) {
  const id = chosen("node");
  return items.filter((it) => id === "" || nodeOf(it) === id);
}

/** The words of the search. Pasted text may have tabs between them. */
export const searchWords = () => chosen("q").split(/\s+/).filter(Boolean);

/**
 * Returns the items whose text contains all search words.
 * @template T
 * @param {readonly T[]} items
 * @param {(item: T) => string} textOf
 */
export function found(items, textOf) {
  const words = searchWords().map((it) => it.toLowerCase());
  return items.filter((it) => words.every((word) => textOf(it).toLowerCase().includes(word)));
}

/**
 * A group of toggle buttons. `options` maps values to labels, and `""` is the default value.
 * @param {string} name
 * @param {Record<string, string>} options
 */
export function switches(name, options) {
  return h(
    ".switches",
    { role: "group", "aria-label": name },
    Object.entries(options).map(([value, label]) =>
      h(
        "button",
        {
          key: value,
          "aria-pressed": chosen(name) === value,
          onClick: () => filterBy(name, value),
        },
        label,
      )
    ),
  );
}

const compact = new Intl.NumberFormat("en", { notation: "compact", maximumSignificantDigits: 3 });
const none = "–";

/** @type {<T>(items: readonly T[], of: (item: T) => number) => number} */
export const sum = (items, of) => items.reduce((total, it) => total + of(it), 0);
/** @param {number | undefined} it */
export const count = (it) =>
  it === undefined ? none : compact.format(it < 10 ? it : Math.round(it));
/** @param {number | undefined} it */
export const ms = (it) =>
  it === undefined ? none : `${it.toFixed(it < 1 ? 2 : it < 10 ? 1 : 0)} ms`;
/** @param {number | undefined} it */
export const percent = (it) => it === undefined ? none : `${Math.round(it * 100)}%`;
/** @type {(n: number, word: string) => string} */
export const plural = (n, word) => `${n} ${word}${n === 1 ? "" : "s"}`;
/** The time of day, in UTC like the times in users' data. @param {number} at */
export const clock = (at) => new Date(at).toJSON()?.slice(-13, -1) ?? none;
/** @param {number} at */
const day = (at) => new Date(at).toJSON()?.slice(0, -14);
/** Names the day too, unless it is today. @param {number} at */
export const time = (at) =>
  day(at) === day(clusterNow().at) ? clock(at) : `${day(at)} ${clock(at)}`;
/** Shortens a text, and marks that. @type {(text: string, length: number) => string} */
export const cut = (text, length) => text.length > length ? `${text.slice(0, length)}…` : text;
/** Says when something that is seldom refreshed was read. @param {Loaded<unknown>} loaded */
export const readAt = ({ at }) =>
  at !== undefined && h("span.quiet", `as of ${clock(at).slice(0, 8)}`);
/** @param {ClusterNode} node */
export const where = ({ datacenter, rack }) => [datacenter, rack].filter(Boolean).join(" / ");
/** @param {unknown} value */
export const code = (value) => h("pre", { tabIndex: 0 }, JSON.stringify(value, null, 2));
/** @param {object} fields */
export const pairs = (fields) =>
  Object.entries(fields).map(([k, v]) => `${k}=${typeof v === "string" ? v : JSON.stringify(v)}`)
    .join(" ");

/** @param {number | undefined} it */
export function bytes(it) {
  if (it === undefined) return none;
  const power = Math.min(4, Math.floor(Math.log2(Math.max(1, it)) / 10));
  return `${Number((it / 1024 ** power).toPrecision(3))} ${
    ["B", "KiB", "MiB", "GiB", "TiB"][power]
  }`;
}

/** Formats the distance between a time and now. @param {number} at */
export function since(at) {
  const seconds = Math.abs(clusterNow().at - at) / 1000;
  /** @type {[number, string][]} */
  const units = [[86400, "d"], [3600, "h"], [60, "min"]];
  const [size, unit] = units.find(([size]) => seconds >= 2 * size) ?? [1, "s"];
  return `${Math.floor(seconds / size)} ${unit}`;
}

/**
 * `tone` is a health, `info` or `idle`.
 * @param {string} tone
 * @param {Child} text
 */
export const badge = (tone, text = tone) => h(`span.badge.${tone}`, text);
/** @param {{ state: string, health: string }} node */
export const toneOf = ({ state, health }) => state === "left" ? "idle" : health;
/** @param {{ state: string, health: string }} node */
export const standing = ({ state, health }) => state === "alive" ? health : state;
/** @param {string | undefined} id */
export const nodeLink = (id) => id ? h("a", { href: `#/node/${id}` }, id) : none;
/** @param {readonly string[]} ids */
export const nodeLinks = (ids) =>
  ids.length === 0 ? none : h("span.list", ids.slice(0, 12).map(nodeLink), ids.length > 12 && "…");
/** @param {string} text */
export const empty = (text) => h("p.empty", text);
/** @type {(title: Child, about: string, ...tools: Child[]) => Child} */
export const heading = (title, about, ...tools) =>
  h(".heading", h("div", h("h1", title), h("p.quiet", about)), h(".tools", tools));

const ranks = { unhealthy: 0, degraded: 1, healthy: 2 };
/** @type {(a: Pick<ClusterNode, "health">, b: Pick<ClusterNode, "health">) => number} */
export const worstFirst = (a, b) => ranks[a.health] - ranks[b.health];

/**
 * @param {string} title
 * @param {Child} body
 * @param {...Child} tools
 */
export function card(title, body, ...tools) {
  return h("section.card", { key: title, tabIndex: -1 }, cardHeader(title, tools), body);
}

/**
 * A card for what the operator has selected. It comes into view whenever that changes.
 * @param {string} selection
 * @param {string} title
 * @param {Child} body
 * @param {...Child} tools
 */
export function selectedCard(selection, title, body, ...tools) {
  const props = { key: title, tabIndex: -1, "data-selected": `${title} ${selection}` };
  return h("section.card", props, cardHeader(title, tools), body);
}

/** @type {(title: string, tools: Child[]) => Child} */
const cardHeader = (title, tools) => h("header", h("h2", title), h(".tools", tools));

/**
 * Renders the result of `read` or `view`, or its loading or error state.
 * @template T
 * @param {Loaded<T>} result
 * @param {(value: T) => Child} draw
 */
export function loaded(
  { value, error, at, isAbsent },
  draw,
  absent = "This node does not run the required plugin.",
) {
  // The value keeps its place when the note appears, and so its forms keep what was typed.
  if (value !== undefined) return [refreshNote({ error, at }), draw(value)];
  if (error !== undefined) return h("p.note.unhealthy", error);
  return h("p.empty", { "aria-busy": !isAbsent }, isAbsent ? absent : "Loading…");
}

/** Says that a value is old, if its last refresh has failed. @param {Loaded<unknown>} loaded */
export function refreshNote({ error, at }) {
  return error !== undefined &&
    h("p.note.unhealthy", `Could not refresh this: ${error} `, readAt({ at }));
}

const pageRows = 100;

/** @param {unknown} child @returns {string} */
function textIn(child) {
  if (Array.isArray(child)) return child.map(textIn).join("");
  if (isValidElement(child)) return textIn(child.props.children);
  return typeof child === "string" ? child : JSON.stringify(child) ?? "";
}

/**
 * `columns` are functions of a row, by title; those whose title begins with # hold numbers. The
 * first one names the row, which keeps its elements, and so the focus, when other rows come or go.
 * @template Row
 * @param {readonly Row[]} rows
 * @param {Record<string, (row: Row) => Child>} columns
 */
export function table(rows, columns, nothing = "None.") {
  if (rows.length === 0) return empty(nothing);
  const most = Number(chosen("rows")) || pageRows;
  const all = Object.entries(columns).map(([title, cell]) => ({
    title: title.replace("#", ""),
    kind: title.startsWith("#") ? ".number" : "",
    cell,
  }));
  const head = h("tr", all.map(({ title, kind }) => h(`th${kind}`, title)));
  /** How many rows have had each name. @type {Map<string, number>} */
  const named = new Map();
  const body = rows.slice(0, most).map((row) => {
    const cells = all.map(({ title, kind, cell }) =>
      h(`td${kind}`, { "data-title": title }, cell(row) ?? none)
    );
    const name = textIn(cells[0]);
    const earlier = named.get(name) ?? 0;
    named.set(name, earlier + 1);
    return h("tr", { key: `${earlier} ${name}` }, cells);
  });
  const onClick = () => choose("rows", `${most + pageRows}`);
  return [
    h(".scroll", { tabIndex: 0 }, h("table", h("thead", head), h("tbody", body))),
    rows.length > most &&
    h("p.empty", h("button", { onClick }, `Show more (${rows.length} in total)`)),
  ];
}

/**
 * @param {string} label
 * @param {Child} value
 * @param {Child} below
 */
export const figure = (label, value, below = undefined, tone = "info") =>
  h(`.card.figure.${tone}`, h("span.quiet", label), h("strong", value), below);

/** @param {{ release?: number }} node */
export const releaseOf = ({ release }) => release === undefined ? "" : `release ${release}`;
