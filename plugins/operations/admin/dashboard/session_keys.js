/** The sessions of one type: its keys by prefix, its due and failing timers, and one session. */
// @ts-check
import { changeButton } from "./browse.js";
import { read, send, state } from "./state.js";
import { displayName, emptyPageText, jsonBlock, pager, prefixSearch } from "./stores.js";
import {
  bytes,
  card,
  choose,
  chosen,
  cut,
  empty,
  h,
  loaded,
  nodeLink,
  plural,
  readAt,
  selectedCard,
  switches,
  table,
} from "./ui.js";

const pageKeys = "50";
const shownEvents = 10;
const shownFields = 5;
/** Each read is audited, and a search for timers reads all sessions. */
const refreshMs = 30_000;

/** @param {unknown} value */
export const brief = (value) => h("span.mono.wrap", cut(JSON.stringify(value) ?? "", 500));

/** The latest changes of a session, if its type keeps any. @param {string} type @param {string} key */
function historyTable(type, key) {
  const params = { type };
  const { value: status } = read("GET /api/v1/sessions/:type/history", { params }, refreshMs);
  if (!status?.retentionMs) return false;
  const page = read(
    "GET /api/v1/sessions/:type/session/history",
    { params, query: { key } },
    refreshMs,
  );
  /** @param {unknown} value */
  const shown = (value) => value === undefined ? "none" : brief(value);
  return loaded(page, ({ entries, next }) => [
    table(entries, {
      // One column, since the card is narrow.
      History: ({ time, position, cause: { kind, name, by, id }, erases, fields }) =>
        h("div", [
          h("div.wrap", h("b", [time, kind, name, by && `by ${by}`].filter(Boolean).join(" "))),
          h("div.wrap", [`position ${position}`, id && `id ${id}`].filter(Boolean).join(", ")),
          ...fields.map(({ path, before, after }) =>
            h("div.wrap", [`${path || "state"}: `, shown(before), " → ", shown(after)])
          ),
          erases && "The earlier history was erased.",
        ]),
    }, "No change is recorded."),
    next !== undefined && empty("mycnet sessions history shows the earlier changes."),
  ]);
}

/** A column for each of the first fields of some states. @param {readonly { state?: unknown }[]} sessions */
function stateColumns(sessions) {
  /** @param {{ state?: unknown }} session @returns {Map<string, unknown>} */
  const fieldsOf = ({ state }) => {
    const isRecord = typeof state === "object" && state !== null && !Array.isArray(state);
    if (!isRecord) return new Map([["state", state]]);
    return new Map(Object.entries(state).map(([name, value]) => [`.${name}`, value]));
  };
  /** @param {string} name @returns {(session: { state?: unknown }) => ReturnType<typeof h>} */
  const cellOf = (name) => (session) => {
    const value = fieldsOf(session).get(name);
    return h("span.mono.wrap", cut(JSON.stringify(Object(value).$date ?? value) ?? "", 60));
  };
  const names = new Set(sessions.flatMap((it) => [...fieldsOf(it).keys()]));
  const columns = Object.fromEntries(
    [...names].slice(0, shownFields).map((it) => [it, cellOf(it)]),
  );
  const hidden = names.size - shownFields;
  return hidden > 0 ? { ...columns, [plural(hidden, "more field")]: () => "…" } : columns;
}

/** @param {string} type @param {string} key @param {string} selection Its name in the URL. */
export function sessionCard(type, key, selection = "key") {
  const input = { params: { type }, query: { key } };
  const session = read("GET /api/v1/sessions/:type/session", input, refreshMs);
  const body = loaded(session, (it) => [
    table([it], { Owner: (it) => nodeLink(it.owner), "#Shard": (it) => it.shard }),
    jsonBlock(it.state, "mycnet sessions get"),
    table(it.timers, {
      Timer: (it) => h("span.wrap", displayName(it.name)),
      Method: (it) => it.method,
      Due: (it) => it.parked ? "parked" : it.dueAt,
      "#Failures": (it) => it.failures,
    }, "No timers."),
    table(it.events.slice(-shownEvents), {
      "#Event": (it) => it.sequence,
      Value: (it) => brief(it.value),
    }, "No events."),
    it.events.length > shownEvents &&
    empty(`The last ${shownEvents} of ${it.events.length} events.`),
  ]);
  const remove = changeButton({
    root: "/api/v1/sessions",
    subject: `session ${type} ${key}`,
    label: "Delete",
    question: `Delete the session ${displayName(key)} with its timers and events?`,
    request: () => send("DELETE /api/v1/sessions/:type/session", input),
    done: "Deleted the session.",
    onChanged: () => choose(selection, ""),
  });
  return selectedCard(
    `${selection} ${type} ${key}`,
    "Session",
    [h("p.mono.wrap.key", displayName(key)), body, historyTable(type, key)],
    readAt(session),
    remove,
    h("button", { onClick: () => choose(selection, "") }, "Close"),
  );
}

/** @param {string} type */
export function sessionKeys(type) {
  const title = `Sessions of ${type}`;
  if (state.session?.scope !== "operate") return card(title, empty("They need the scope operate."));
  const [prefix, after, selected, timers] = ["prefix", "after", "key", "timers"].map(chosen);
  const listing = JSON.stringify(["sessions", type, prefix, timers]);
  const page = read("GET /api/v1/sessions/:type/keys", {
    params: { type },
    query: { prefix, timers: timers || undefined, after, limit: pageKeys, states: true },
  }, refreshMs);
  const { value: size } = read("GET /api/v1/sessions/:type/size", { params: { type } }, refreshMs);
  const noun = size?.isInternal ? "internal row" : "session";
  const keys = loaded(page, ({ sessions, next }) =>
    table(sessions, {
      Key: ({ key }) =>
        h("button.link.mono.wrap", { onClick: () => choose("key", key) }, displayName(key)),
      ...selected === "" && stateColumns(sessions),
      "#Size": (it) => bytes(it.bytes),
      "Last change": (it) => it.changedAt,
      "#Timers": (it) => it.timers.length,
      "#Failing": (it) => it.timers.filter(({ failures, parked }) => parked || failures > 0).length,
    }, emptyPageText("No sessions were found.", next)));
  return h(selected ? ".split.record" : ".stack", [
    selectedCard(
      "",
      title,
      [keys, size && empty(`${plural(size.count, noun)} in all, ${bytes(size.bytes)}.`)],
      readAt(page),
      prefixSearch(),
      switches("timers", { "": "All", late: "Due or failing timers" }),
      pager(listing, page.value?.next),
    ),
    selected !== "" && sessionCard(type, selected),
  ]);
}
