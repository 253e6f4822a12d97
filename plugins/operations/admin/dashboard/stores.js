/** Stores of both tiers: their keys by prefix and in pages, and their values. */
// @ts-check
import { read, state, view } from "./state.js";
import {
  bytes,
  card,
  choose,
  chosen,
  empty,
  filterBy,
  h,
  heading,
  loaded,
  plural,
  selectedCard,
  table,
} from "./ui.js";

const pageKeys = 50;
/** The most characters of a value that are shown. */
const maxShown = 20_000;
const refreshMs = 5000;

/** @type {Map<string, string>} The route pages only forwards: by page, the cursor of the one before. */
const previousCursors = new Map();

/** Control and zero-width characters, and all white space except the plain space. */
const invisible = /[\p{Cc}\p{Default_Ignorable_Code_Point}]|[^\S ]/gu;

/**
 * Formats a key or store name. One that could be mistaken for another becomes a JSON string.
 * @param {string} name
 */
export function displayName(name) {
  if (name.search(invisible) < 0 && !/^[ "]| $/.test(name)) return name;
  /** @param {string} unit */
  const escape = (unit) => `\\u${unit.charCodeAt(0).toString(16).padStart(4, "0")}`;
  return JSON.stringify(name).replace(invisible, (it) => it.split("").map(escape).join(""));
}

/** @param {{ tier: string, name: string, keys: string }[]} all @param {string} nothing */
function storeTable(all, nothing) {
  return table(all, {
    Store: ({ tier, name }) =>
      h(
        "a.wrap",
        { href: `#/stores?${new URLSearchParams({ tier, store: name })}` },
        displayName(name),
      ),
    "#Size": (it) => it.keys,
  }, nothing);
}

function storeList() {
  const primary = loaded(view("store-counts", undefined, refreshMs), ({ stores }) =>
    storeTable(
      stores.map(({ name, size, hasMore }) => ({
        tier: "primary",
        name,
        keys: `${hasMore ? "more than " : ""}${plural(size, "key")}`,
      })),
      "No running node has opened a store that has keys. Create one with node.store().",
    ), "This node runs no coordination plugin.");
  const latent = loaded(view("spores", undefined, refreshMs), ({ stores }) =>
    storeTable(
      stores.filter((it) => it.values > 0).map(({ name, values }) => ({
        tier: "latent",
        // The view has the name as it appears in a spore's subject, with % and / escaped.
        name: name.replace(/%(25|2F)/g, decodeURIComponent),
        keys: plural(values, "key"),
      })),
      'No latent store has keys. Create one with node.store() and { tier: "latent" }.',
    ));
  return [
    heading("Stores", "Shared key-value stores. Select one to browse its keys."),
    card("Primary tier (consensus)", primary),
    card("Latent tier (eventually consistent)", latent),
  ];
}

/**
 * @param {string} listing Identifies the store and prefix.
 * @param {string | undefined} next
 * @param {string} cursor The name of the cursor in the URL.
 */
export function pager(listing, next, cursor = "after") {
  const after = chosen(cursor);
  if (after === "" && next === undefined) return undefined;
  const previous = previousCursors.get(`${listing} ${after}`);
  /** @type {(label: string, to: string | undefined) => ReturnType<typeof h>} */
  const button = (label, to) => {
    const onClick = () => {
      if (to === undefined) return;
      if (label === "Next") previousCursors.set(`${listing} ${to}`, after);
      choose(cursor, to);
    };
    // A disabled button would lose the keyboard focus while the next page loads.
    return h("button", { "aria-disabled": to === undefined, onClick }, label);
  };
  return h(
    ".tools.pager",
    button("First", after === "" ? undefined : ""),
    button("Previous", previous),
    button("Next", next),
  );
}

/**
 * Returns the text of an empty page. Only a list with no other page has nothing.
 * @param {string} nothing
 * @param {string | undefined} next
 */
export function emptyPageText(nothing, next, cursor = "after") {
  if (next !== undefined) return "None on this page. Select Next to search further.";
  return chosen(cursor) === "" ? nothing : "No more. Select First to see the earlier ones.";
}

/** @param {unknown} value @param {string} command Shows all of a value that is too long. */
export function jsonBlock(value, command) {
  const text = JSON.stringify(value, null, 2) ?? "undefined";
  return [
    h("pre", { tabIndex: 0 }, text.slice(0, maxShown)),
    text.length > maxShown &&
    h("p.empty", `Showing the first ${maxShown} characters. Use ${command} for the rest.`),
  ];
}

export function prefixSearch() {
  return h("input", {
    type: "search",
    "aria-label": "Key prefix",
    placeholder: "Key prefix",
    value: chosen("prefix"),
    onInput: ({ currentTarget }) => filterBy("prefix", currentTarget.value),
  });
}

/** @param {"primary" | "latent"} tier @param {string} store @param {string} key */
function valueCard(tier, store, key) {
  const record = read(`GET /api/v1/stores/${tier}/record`, { query: { store, key } }, refreshMs);
  const body = loaded(record, ({ value }) => jsonBlock(value, "mycnet store get"));
  const close = h("button", { onClick: () => choose("key", "") }, "Close");
  return selectedCard(key, "Value", [h("p.mono.wrap.key", displayName(key)), body], close);
}

/** @param {string} store */
function storePage(store) {
  const tier = chosen("tier") === "latent" ? "latent" : "primary";
  const all = h("a", { href: "#/stores" }, "All stores");
  if (state.session?.scope !== "operate") {
    return [
      heading(displayName(store), `A store of the ${tier} tier.`, all),
      card("Keys", empty("Keys and values need the scope operate.")),
    ];
  }
  const [prefix, after, selected] = ["prefix", "after", "key"].map(chosen);
  const listing = JSON.stringify([tier, store, prefix]);
  const page = read(`GET /api/v1/stores/${tier}/records`, {
    query: { store, prefix, limit: pageKeys, after },
  }, refreshMs);
  const noKeys = prefix === "" ? "No keys." : "No keys start with this prefix.";
  const keys = loaded(page, ({ records, next }) =>
    table(records, {
      Key: ({ key }) =>
        h("button.link.mono.wrap", { onClick: () => choose("key", key) }, displayName(key)),
      "#Size": (it) => bytes(it.bytes),
      "#Revision": (it) => it.revision,
    }, emptyPageText(noKeys, next)));
  const list = card("Keys", keys, prefixSearch(), pager(listing, page.value?.next));
  return [
    heading(
      displayName(store),
      `A store of the ${tier} tier. Select a key to see its value.`,
      all,
    ),
    h(selected ? ".split.record" : ".stack", [
      list,
      selected !== "" && valueCard(tier, store, selected),
    ]),
  ];
}

export function stores() {
  return chosen("store") === "" ? storeList() : storePage(chosen("store"));
}
