/** The indexes of one session type, and a form that queries one of them. */
// @ts-check
/** @import { ClusterLog, IndexView, Props } from "./types.ts" */
import { brief, sessionCard } from "./session_keys.js";
import { read, reload, state } from "./state.js";
import { displayName, emptyPageText, pager } from "./stores.js";
import {
  badge,
  card,
  choose,
  chosen,
  count,
  empty,
  h,
  loaded,
  refreshNote,
  selectedCard,
  table,
} from "./ui.js";

const pageKeys = "50";
const statusRefreshMs = 3000;
/** Each query is audited. */
const queryRefreshMs = 30_000;
const tones = { ready: "healthy", building: "info", dropping: "idle", blocked: "unhealthy" };

// `mycnet sessions query` reads values in the same way.
const numberPattern = /^-?(0|[1-9]\d*)(\.\d+)?([eE][+-]?\d+)?$/;
const bigintPattern = /^-?(0|[1-9]\d*)n$/;
const datePattern = /^\d{4}-\d\d-\d\d(T\d\d:\d\d(:\d\d(\.\d{1,3})?)?(Z|[+-]\d\d:\d\d))?$/;
const valueHelp = '30 is a number, 30n a bigint, and "30" a string. true, false and null are ' +
  "themselves. A date is 2026-01-31 or 2026-01-31T09:30:00Z. Anything else is a string.";

/**
 * Returns a typed value as JSON text. The node refuses one that is malformed or inexact.
 * @param {string} text
 */
function jsonOf(text) {
  if (["true", "false", "null"].includes(text) || text.startsWith('"')) return text;
  if (numberPattern.test(text) && Number.isFinite(Number(text))) return text;
  if (bigintPattern.test(text)) return JSON.stringify({ $bigint: text.slice(0, -1) });
  if (!datePattern.test(text)) return JSON.stringify(text);
  const day = text.slice(0, 10);
  // `Date` would take 30 February for a day in March.
  const isDay = new Date(day).toJSON()?.startsWith(day);
  return JSON.stringify({ $date: (isDay && new Date(text).toJSON()) || "invalid" });
}

/** @param {IndexView} index @param {URLSearchParams} typed The fields of the form. */
function whereOf({ on, orderBy }, typed) {
  /** @type {(name: string, json: string) => string} */
  const member = (name, json) => `${JSON.stringify(name)}:${json}`;
  const members = on.map((field) => member(field, jsonOf(typed.get(`on.${field}`) ?? "")));
  const bounds = ["gte", "lte"].flatMap((operator) => {
    const text = typed.get(operator);
    if (!text) return [];
    const endsWithDay = operator === "lte" && /^\d{4}-\d\d-\d\d$/.test(text);
    return [member(operator, jsonOf(endsWithDay ? `${text}T23:59:59.999Z` : text))];
  });
  if (orderBy !== undefined && bounds.length > 0) members.push(member(orderBy, `{${bounds}}`));
  return `{${members}}`;
}

/** During a deploy, several indexes can have one name. @param {IndexView} index */
const idOf = ({ name, on, orderBy }) => [name, ...on, orderBy ?? ""].join();

/** @param {string} id */
function select(id) {
  for (const name of ["query", "cursor", "found"]) choose(name, "");
  choose("index", id);
}

/** @param {IndexView} index */
function notesOf({ name, state, reason, remedy = "", problems, duplicates }) {
  return [
    reason && h(`p.note.wrap.${tones[state]}`, `${name} is ${state}: ${reason}. ${remedy}`),
    problems.length > 0 && table(problems, {
      [`Session that blocks ${name}`]: (it) => h("span.mono.wrap", displayName(it.key)),
      Problem: (it) => h("span.wrap", it.reason),
    }),
    duplicates.length > 0 && table(duplicates, {
      [`Sessions with the same value in ${name}`]: (keys) =>
        h("span.list", keys.map((it) => h("span.mono.wrap", displayName(it)))),
    }),
  ];
}

/** @param {readonly IndexView[]} indexes */
function indexTable(indexes) {
  return table(indexes, {
    Index: (it) =>
      h(
        "button.link",
        { "aria-label": `Query ${it.name}`, onClick: () => select(idOf(it)) },
        it.name,
      ),
    State: (it) => badge(tones[it.state], it.state),
    On: (it) => it.on.join(", ") || undefined,
    "Order by": (it) => it.orderBy,
    Unique(it) {
      if (it.duplicates.length > 0) return badge("degraded", "has duplicates");
      return it.unique ? "yes" : "no";
    },
    Declared: (it) => it.isDeclared ? "yes" : "no",
    "#Ready shards": (it) => `${it.readyShards} of ${it.shards}`,
    "#Sessions read": (it) => it.state === "ready" ? undefined : count(it.sessionsRead),
  });
}

/** @param {string} type @param {IndexView} index @param {URLSearchParams} typed */
function queryForm(type, index, typed) {
  /** @type {(label: string, name: string) => ReturnType<typeof h>} */
  const field = (label, name) =>
    h(
      "label",
      label,
      h("input", { name, autocomplete: "off", defaultValue: typed.get(name) ?? "" }),
    );
  /** @type {Props["onSubmit"]} */
  const onSubmit = (event) => {
    event.preventDefault();
    const fields = [...new FormData(event.currentTarget)].map(([name, it]) => [name, `${it}`]);
    reload("/api/v1/sessions/:type/indexes/", { type });
    select(idOf(index));
    choose("query", `${new URLSearchParams([["sent", "1"], ...fields])}`);
  };
  const isDescending = typed.has("desc");
  return h(
    "form",
    { key: `${type} ${idOf(index)}`, onSubmit },
    h(
      ".fields",
      index.on.map((it) => field(it, `on.${it}`)),
      index.orderBy !== undefined &&
        [field(`${index.orderBy} at least`, "gte"), field(`${index.orderBy} at most`, "lte")],
    ),
    h("p.quiet", valueHelp),
    h(
      ".tools",
      h("button.primary", { type: "submit" }, "Find"),
      h(
        "label.tools",
        h("input", { type: "checkbox", name: "desc", defaultChecked: isDescending }),
        "Descending",
      ),
    ),
  );
}

/** @param {string} type @param {IndexView} index @param {URLSearchParams} typed */
function results(type, index, typed) {
  const where = whereOf(index, typed);
  const order = typed.has("desc") ? "desc" : "asc";
  const listing = JSON.stringify([type, index.name, where, order]);
  const after = chosen("cursor") || undefined;
  const page = read("GET /api/v1/sessions/:type/indexes/:index/sessions", {
    params: { type, index: index.name },
    query: { where, order, limit: pageKeys, states: true, after },
  }, queryRefreshMs);
  const nothing = 'No session matches. Values of different types never do, such as 30 and "30".';
  const rows = loaded(page, ({ sessions, next }) =>
    table(sessions, {
      Key: ({ key }) =>
        h("button.link.mono.wrap", { onClick: () => choose("found", key) }, displayName(key)),
      State: (it) => brief(it.state),
    }, emptyPageText(nothing, next, "cursor")));
  return { rows, pages: pager(listing, page.value?.next, "cursor") };
}

/** @param {string} type @param {IndexView} index */
function queryCards(type, index) {
  const typed = new URLSearchParams(chosen("query"));
  const found = typed.has("sent") ? results(type, index, typed) : undefined;
  const selected = chosen("found");
  return h(selected ? ".split.record" : ".stack", [
    selectedCard(
      type,
      `Query of ${index.name}`,
      [queryForm(type, index, typed), found?.rows],
      found?.pages,
      h("button", { "aria-label": "Close the query", onClick: () => select("") }, "Close"),
    ),
    selected !== "" && sessionCard(type, selected, "found"),
  ]);
}

/** Returns nothing for a type without indexes. @param {ClusterLog} log */
export function sessionIndexes({ name, shards }) {
  if (state.session?.scope !== "operate") return undefined;
  const title = `Indexes of ${name}`;
  const answer = read(
    "GET /api/v1/sessions/:type/indexes",
    { params: { type: name } },
    statusRefreshMs,
  );
  const { value, error } = answer;
  if (value === undefined) {
    if (shards.some((it) => it.problem !== undefined)) {
      return card(title, empty("Indexes are shown once all shards are available."));
    }
    return error !== undefined && card(title, h("p.note.unhealthy", error));
  }
  if (value.indexes.length === 0) return undefined;
  const selected = value.indexes.find((it) => idOf(it) === chosen("index"));
  return [
    card(title, [
      refreshNote(answer),
      indexTable(value.indexes),
      value.indexes.map(notesOf),
      !selected && empty("Select an index to query it."),
    ]),
    selected && queryCards(name, selected),
  ];
}
