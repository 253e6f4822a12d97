/** The application shell: navigation, sign-in, the theme and keyboard shortcuts. */
// @ts-check
/** @import { Child, Session } from "./types.ts" */
import { confirmation } from "./actions.js";
import { api } from "./api.js";
import { coordination } from "./coordination.js";
import { drawWithFocus, revealAgain } from "./focus.js";
import { ignoreRepeatedKeys } from "./intent.js";
import { logs } from "./logs.js";
import { map } from "./map.js";
import { node } from "./node.js";
import { overview } from "./overview.js";
import { plugins, pluginsOf } from "./plugins.js";
import { queues } from "./queues.js";
import { services } from "./services.js";
import { sessions } from "./sessions.js";
import { spores } from "./spores.js";
import { forgetHidden, messageOf, signOut, start, state, update } from "./state.js";
import { stores } from "./stores.js";
import { timeline } from "./timeline.js";
import { badge, empty, h, place, render, time } from "./ui.js";
import { workflows } from "./workflows.js";

/**
 * By path: title, page, and the strokes of its icon.
 * @type {Map<string, [string, (id: string) => Child, string]>}
 */
const pages = new Map([
  ["", ["Overview", overview, "M3 3h6v6H3zM13 3h6v6h-6zM3 13h6v6H3zM13 13h6v6h-6z"]],
  ["map", ["Map", map, "M11 2a9 9 0 1 0 .1 0M5 4.5Q11 11 20 11M5 17.5Q11 11 13 2.5"]],
  ["services", ["Services", services, "M2 11h4l3-7 4 14 3-7h4"]],
  ["coordination", ["Coordination", coordination, "M4 10h14v9H4zM7 10V7a4 4 0 0 1 8 0v3"]],
  ["stores", [
    "Stores",
    stores,
    "M3 6c0-4 16-4 16 0s-16 4-16 0v10c0 4 16 4 16 0V6M3 11c0 4 16 4 16 0",
  ]],
  ["sessions", ["Sessions", sessions, "M3 8h11v11H3zM8 8V3h11v11h-5"]],
  ["queues", ["Queues", queues, "M3 5h16M3 11h16M3 17h9"]],
  ["workflows", ["Workflows", workflows, "M3 3h6v6H3zM13 13h6v6h-6zM6 9v7h7"]],
  ["spores", ["Spores and memory", spores, "M11 3l9 4-9 4-9-4zM2 11l9 4 9-4M2 15l9 4 9-4"]],
  ["plugins", ["Plugins", plugins, "M8 2v5M14 2v5M5 7h12v3a6 6 0 0 1-12 0zM11 16v4"]],
  ["timeline", ["Timeline", timeline, "M11 2a9 9 0 1 0 .1 0M11 6v5l4 2"]],
  ["logs", ["Logs", logs, "M4 2h14v18H4zM8 7h6M8 11h6M8 15h4"]],
  ["api", ["API", api, "M7 6l-5 5 5 5M15 6l5 5-5 5"]],
]);
/** The pages that show a plugin's data, each with the capabilities of which it needs one. */
const pageNeeds = new Map([
  ["services", ["services"]],
  ["coordination", ["coordination"]],
  ["stores", ["mycnet.stores"]],
  ["sessions", ["mycnet.replication_log"]],
  ["queues", ["mycnet.queues"]],
  ["workflows", ["mycnet.workflows"]],
  ["spores", ["spores", "replication"]],
]);
const root = document.documentElement;
const logo = () => h(".brand", h("img", { src: "dashboard/icon.svg", alt: "" }), "mycnet");

/** The pages without those whose plugin the connected node is known to lack. */
function offeredPages() {
  const running = state.cluster && pluginsOf(state.cluster.seenFrom);
  if (!Array.isArray(running)) return [...pages];
  const provided = new Set(running.map((it) => it?.provides));
  return [...pages].filter(([path]) => pageNeeds.get(path)?.some((it) => provided.has(it)) ?? true);
}

function switchTheme() {
  const system = matchMedia("(prefers-color-scheme: dark)").matches ? "dark" : "light";
  const theme = (root.dataset.theme || system) === "dark" ? "light" : "dark";
  localStorage.theme = root.dataset.theme = theme === system ? "" : theme;
}

/**
 * @param {string} current
 * @param {Session} session
 */
function side(current, session) {
  const { cluster, isLive } = state;
  const red = cluster?.nodes.filter(({ health }) => health === "unhealthy").length ?? 0;
  const links = offeredPages().map(([path, [title, , d]]) =>
    h(
      "a",
      { href: `#/${path}`, "aria-current": path === current ? "page" : undefined },
      h("svg", { viewBox: "0 0 22 22", "aria-hidden": true }, h("path", { d })),
      title,
      path === "" && red > 0 && badge("unhealthy", red),
    )
  );
  return h(
    "header.side",
    logo(),
    h("nav", links),
    h(
      ".foot",
      cluster &&
        badge(
          isLive ? "healthy" : "unhealthy",
          `${isLive ? "connected to" : "disconnected from"} ${cluster.seenFrom}`,
        ),
      h("p.quiet", `${session.name} · scope: ${session.scope}`),
      h(
        ".tools",
        h("button", { onClick: switchTheme }, "Theme"),
        h("button", { onClick: signOut }, "Sign out"),
      ),
    ),
  );
}

/**
 * Renders a page, or an error if a malformed view makes it throw. Otherwise the previous page would
 * stay and look live.
 * @param {(id: string) => Child} draw
 * @param {string} id
 */
function drawn(draw, id) {
  try {
    return draw(id);
  } catch (error) {
    reportError(error);
    return h("p.note.unhealthy", `Could not display the node's response: ${messageOf(error)}`);
  }
}

function titleOfTab() {
  const { cluster, isLive } = state;
  if (cluster === undefined) return "mycnet";
  const unwell = cluster.nodes.filter(({ health }) => health !== "healthy").length;
  const mark = isLive ? unwell : "offline";
  return `${mark ? `(${mark}) ` : ""}${cluster.cluster} · mycnet`;
}

function readOnlyNote() {
  return h(
    "p.note.info",
    "This session is read-only. For users' data and for actions, run ",
    h("code", "mycnet dashboard"),
    " without --read-only, with a token of the scope operate.",
  );
}

/** @param {string} refusal @param {Session} session */
function refusalNote(refusal, { name, scope }) {
  return h(
    "p.note.degraded",
    { role: "alert" },
    `The sign-in URL was refused: ${refusal} You are still signed in as ${name}, with the scope ${scope}. `,
    h("button", { onClick: () => update({ refusal: undefined }) }, "Dismiss"),
  );
}

function app() {
  const { session, cluster, isLive, notice, refusal, startError } = state;
  if (session === undefined) {
    const failure = h("p.note.unhealthy", `Could not connect to the node: ${startError}`);
    return h("main.card.gate", logo(), startError === undefined ? empty("Loading…") : failure);
  }
  if (session.name === undefined) {
    return h(
      "main.card.gate",
      logo(),
      h("h1", "Sign in"),
      refusal && h("p.note.degraded", refusal),
      h("p", "Run this command on the node's machine, then open the URL that it prints."),
      h("pre", "mycnet dashboard"),
    );
  }
  const { page, id, path } = place();
  const draw = page === "node" ? node : pages.get(page)?.[1] ?? overview;
  return h(
    ".frame",
    side(page, session),
    h(
      isLive ? "main" : "main.outdated",
      { key: path, tabIndex: -1 },
      !isLive && cluster &&
        h(
          "p.note.unhealthy",
          { role: "alert" },
          `${cluster.seenFrom} is not responding. Showing the cluster as of ${time(cluster.at)}.`,
        ),
      refusal !== undefined && refusalNote(refusal, session),
      session.scope !== "operate" && readOnlyNote(),
      cluster === undefined
        ? empty(isLive ? "Loading…" : "Could not load the cluster's state. Trying again…")
        : drawn(draw, id),
      h("p.quiet.zone", "All times are in UTC."),
    ),
    confirmation(),
    h(".notice", { role: "status" }, notice && h("p", notice)),
  );
}

root.dataset.theme = localStorage.theme ?? "";
const container = /** @type {HTMLElement} */ (document.getElementById("app"));
container.replaceChildren(); // The text for a page whose scripts have not loaded.
let isNewPage = false;
addEventListener("draw", () => {
  drawWithFocus(() => render(app(), container), isNewPage);
  isNewPage = false;
  forgetHidden();
  document.title = titleOfTab();
});
addEventListener("hashchange", () => {
  if (location.hash.startsWith("#code=")) return location.reload();
  state.call?.stop?.();
  isNewPage = true;
  update({ call: undefined, asking: undefined });
});
addEventListener("keydown", (event) => {
  const { key, target, ctrlKey, metaKey, altKey } = event;
  const isTyping = target instanceof Element && target.closest("input, textarea, select, dialog");
  if (ctrlKey || metaKey || altKey || isTyping) return;
  const path = offeredPages()[Number(key) - 1]?.[0];
  if (path !== undefined) location.hash = `/${path}`;
  if (key !== "/") return;
  event.preventDefault();
  /** @type {HTMLElement | null} */ (document.querySelector("[type=search]"))?.focus();
});
addEventListener("click", revealAgain);
ignoreRepeatedKeys();
update();
start();
