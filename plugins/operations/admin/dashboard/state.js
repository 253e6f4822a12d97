/**
 * The dashboard's state and data loading. Pages are functions of `state`.
 *
 * A browser allows six connections per host, so tabs share one event stream: the tab that holds a
 * lock reads the stream and broadcasts it. A page loads other data with `read` while it renders, so
 * only visible data is requested.
 */
// @ts-check
/** @import { AnyInput, ClusterEvent, ClusterView, FormCall, InputOf, ItemOf, JsonRoute, Loaded, PathPrefix, PendingAction, ResultOf, RouteName, Session, ViewTypes } from "./types.ts" */
import { addLive } from "./series.js";

const keptEvents = 2000;
/** After this long without an update, in ms, the page is marked as out of date. */
const silenceMs = 5000;

/** The prefix under which an application has mounted the endpoint, such as `/ops`, or else empty. */
export const mountPath = new URL("..", import.meta.url).pathname.slice(0, -1);

export const state = {
  session: /** @type {Session | undefined} */ (undefined),
  /** The latest state of the cluster. */
  cluster: /** @type {ClusterView | undefined} */ (undefined),
  /** In order of arrival. */
  events: /** @type {ClusterEvent[]} */ ([]),
  isLive: true,
  asking: /** @type {PendingAction | undefined} */ (undefined),
  call: /** @type {FormCall | undefined} */ (undefined),
  /** Why the session could not be read. It is shown while there is none. */
  startError: /** @type {string | undefined} */ (undefined),
  /** Why the sign-in URL was refused. */
  refusal: /** @type {string | undefined} */ (undefined),
  /** A toast message. */
  notice: "",
};

/** The latest state of the cluster. Pages are rendered only once there is one. */
export function clusterNow() {
  if (state.cluster === undefined) throw new Error("the cluster has not been loaded yet");
  return state.cluster;
}

/** The message of a thrown value. @param {unknown} error */
export const messageOf = (error) => {
  if (error instanceof Error) return error.message;
  return JSON.stringify(error);
};

let frame = 0;

/**
 * Changes the state, and dispatches `draw` on the next animation frame. Hidden tabs get no frames.
 * @param {Partial<typeof state>} changes
 */
export function update(changes = {}) {
  Object.assign(state, changes);
  cancelAnimationFrame(frame);
  frame = requestAnimationFrame(() => dispatchEvent(new Event("draw")));
}

/** Shows a toast message for a few seconds. @param {string} notice */
export function notify(notice) {
  update({ notice });
  setTimeout(() => state.notice === notice && update({ notice: "" }), 6000);
}

/** The prototype of objects that a node sent. `h` would mistake a plain object for properties. */
class NodeData {}

/**
 * Replaces null in a field named `constructor`, by which Preact recognises its own elements.
 * It is still displayed as null.
 */
const inertNull = Object.assign(new NodeData(), { toJSON: () => null });

/**
 * @param {string} key
 * @param {unknown} value
 */
function asNodeData(key, value) {
  if (key === "constructor" && value === null) return inertNull;
  const isObject = typeof value === "object" && value !== null && !Array.isArray(value);
  return isObject ? Object.setPrototypeOf(value, NodeData.prototype) : value;
}

/**
 * Adds the mount path, fills in path parameters, and appends the query without its undefined values.
 * @param {string} pattern
 * @param {AnyInput} input
 */
function pathOf(pattern, { params = {}, query = {} }) {
  const [path, fixedQuery] = pattern.split("?");
  const search = new URLSearchParams(fixedQuery);
  for (const [name, value] of Object.entries(query)) {
    if (value !== undefined) search.set(name, value);
  }
  const filled = mountPath + path.replace(/:(\w+)/g, (_, name) => encodeURIComponent(params[name]));
  return search.size === 0 ? filled : `${filled}?${search}`;
}

/**
 * Returns the URL of a request.
 * @template {RouteName} Name
 * @param {Name} name
 * @param {InputOf<Name>} input
 */
export function urlOf(name, input) {
  return pathOf(name.split(" ")[1], /** @type {AnyInput} */ (input));
}

/** JSON as the operator has typed it. Parsing and writing it again would round large integers. */
export class JsonText {
  /** @param {string} text @param {string} label Names the field in the error for invalid JSON. */
  constructor(text, label) {
    try {
      JSON.parse(text);
    } catch (error) {
      throw new Error(`${label}: ${messageOf(error)}`);
    }
    /** On one line, since an upload has one value per line. */
    this.text = text.replaceAll(/[\r\n]/g, " ");
  }
}

/**
 * True if a failure says nothing about the data or the outcome, only that no answer could be had.
 * @param {number | undefined} status Undefined if there was no response.
 */
export const isTransient = (status) => status === undefined || status === 429 || status >= 502;

/** The HTTP status of what `send` has thrown. @type {(error: unknown) => number | undefined} */
const statusOf = (error) => Object(error).status;

/**
 * Calls a route of the node. Rejects with the text of its problem document.
 * @template {JsonRoute} Name
 * @param {Name} name
 * @param {InputOf<Name>} input
 * @param {Record<string, string>} [headers]
 * @returns {Promise<ResultOf<Name>>}
 */
export async function send(name, input, headers) {
  const response = await fetch(urlOf(name, input), {
    method: name.split(" ")[0],
    headers: { "content-type": "application/json", ...headers },
    body: input.body instanceof JsonText ? input.body.text : JSON.stringify(input.body),
    signal: AbortSignal.timeout(40_000),
  });
  if (response.status === 204) return /** @type {ResultOf<Name>} */ (undefined);
  const answer = JSON.parse(await response.text(), asNodeData);
  if (response.ok) return answer;
  const error = new Error(`${answer.detail}. ${answer.remedy ?? ""}`.trim());
  throw Object.assign(error, { status: response.status });
}

/** @type {() => Promise<Session>} */
const getSession = () => send("GET /api/v1/session", {});

/**
 * @typedef {object} Answer
 * @property {Loaded<unknown>} loaded
 * @property {number} dueMs
 * @property {string} version See `read`.
 * @property {boolean} isShown True if the page that is being drawn has read it.
 * @property {() => Promise<unknown>} request
 * @property {Promise<unknown>} [latest] The last request. The answer to an earlier one is outdated.
 * @property {number} everyMs
 */

/** Those that the page shows, by their paths. @type {Map<string, Answer>} */
const answers = new Map();

/** @param {Answer} answer */
async function load(answer) {
  answer.dueMs = Infinity;
  const request = answer.request();
  answer.latest = request;
  const loaded = await request.then(
    (value) => ({ value, at: Date.now() }),
    (error) => ({ ...isTransient(statusOf(error)) && answer.loaded, error: messageOf(error) }),
  );
  if (answer.latest !== request) return;
  answer.loaded = loaded;
  answer.dueMs = performance.now() + answer.everyMs;
  update();
}

/**
 * Returns the latest `{ value, error }` of a request, and refreshes it after `everyMs`. It has both
 * if a refresh has failed for a transient reason.
 * @template {Extract<JsonRoute, `GET ${string}`>} Name
 * @param {Name} name
 * @param {InputOf<Name>} input
 * @param {string} version Something on the page that must agree with it. A change refreshes it.
 * @returns {Loaded<ResultOf<Name>>}
 */
export function read(name, input, everyMs = 1500, version = "") {
  const path = urlOf(name, input);
  const request = () => send(name, input);
  const answer = answers.get(path) ??
    { loaded: {}, dueMs: 0, version, isShown: true, request, everyMs };
  answers.set(path, Object.assign(answer, { isShown: true, everyMs }));
  const isOutdated = answer.version !== version && answer.dueMs !== Infinity;
  if (state.isLive && (isOutdated || performance.now() >= answer.dueMs)) {
    answer.version = version;
    load(answer);
  }
  return /** @type {Loaded<ResultOf<Name>>} */ (answer.loaded);
}

/** Call this after each drawing. What is opened again later must not show its old value. */
export function forgetHidden() {
  for (const [path, answer] of answers) {
    if (!answer.isShown) answers.delete(path);
    answer.isShown = false;
  }
}

/**
 * Reads the shown paths that start with a prefix again, and resolves once they have their answers.
 * @param {PathPrefix} pattern
 * @param {Record<string, string>} [params]
 */
export async function reload(pattern, params) {
  // The next drawing shows which are still wanted.
  update();
  await new Promise((resolve) => addEventListener("draw", resolve, { once: true }));
  const prefix = pathOf(pattern, { params });
  const shown = [...answers].filter(([path]) => path.startsWith(prefix));
  await Promise.all(shown.map(([, answer]) => load(answer)));
}

/**
 * Like `read`, for a view of a node. Sets `isAbsent` if the node does not have the view.
 * @template {keyof ViewTypes} Name
 * @param {Name} name
 * @param {string} [node]
 * @param {number} [everyMs]
 * @returns {Loaded<ViewTypes[Name]>}
 */
export function view(name, node = clusterNow().seenFrom, everyMs = undefined) {
  const names = read("GET /api/v1/cluster/nodes/:id/views", { params: { id: node } }, 5000);
  if (names.value === undefined) return { error: names.error };
  if (!names.value.views.includes(name)) return { isAbsent: true };
  const params = { id: node, view: name };
  const answer = read("GET /api/v1/cluster/nodes/:id/:view", { params }, everyMs);
  return /** @type {Loaded<ViewTypes[Name]>} */ (answer);
}

/** @type {ReturnType<typeof setTimeout> | undefined} */
let silence;

/**
 * Applies an update. The cluster is JSON `text`, which passes between tabs much faster than
 * objects.
 * @param {{ text: string, events: ClusterEvent[] }} news
 */
function take({ text, events }) {
  /** @type {ItemOf<"GET /api/v1/cluster/watch">} */
  const cluster = JSON.parse(text);
  addLive(cluster);
  clearTimeout(silence);
  silence = setTimeout(() => update({ isLive: false }), silenceMs);
  if (events.length > 0) {
    // A restarted node sends the other nodes' events again, with new ids.
    const all = [...state.events, ...events];
    state.events = [...new Map(all.map((it) => [JSON.stringify({ ...it, id: 0 }), it])).values()];
    // As on the node, evict the oldest events of the node that reported the most.
    const told = [...Map.groupBy(state.events, (it) => it.seenBy).values()];
    const gone = new Set();
    while (state.events.length - gone.size > keptEvents) {
      gone.add(told.reduce((a, b) => b.length > a.length ? b : a).shift());
    }
    state.events = state.events.filter((it) => !gone.has(it));
  }
  update({ cluster, isLive: true });
}

/** The name of the tabs' channel and lock. One origin may have several nodes mounted. */
const sharedName = `mycnet${mountPath}`;
const tabs = new BroadcastChannel(sharedName);

/** Reads the stream for all tabs, for as long as this one is open. */
async function lead() {
  tabs.addEventListener("message", ({ data }) => {
    const { cluster, events, isLive } = state;
    if (data === "hello" && cluster && isLive) {
      tabs.postMessage({ text: JSON.stringify(cluster), events });
    }
  });
  while (true) {
    const after = state.events.at(-1)?.id ?? "";
    const url = urlOf("GET /api/v1/cluster/watch", { query: { events: keptEvents, after } });
    const source = new EventSource(url);
    /** @type {ClusterEvent[]} */
    const events = [];
    source.addEventListener("event", ({ data }) => events.push(JSON.parse(data)));
    await new Promise((ended) => {
      let limit = setTimeout(ended, 3 * silenceMs);
      source.addEventListener("item", ({ data }) => {
        clearTimeout(limit);
        limit = setTimeout(ended, 3 * silenceMs);
        const news = { text: data, events: events.splice(0) };
        take(news);
        tabs.postMessage(news);
      });
      source.onerror = ended;
    });
    source.close();
    if (state.cluster === undefined) update({ isLive: false });
    await new Promise((resume) => setTimeout(resume, 1000));
    const session = await getSession().catch(() => {
      update({ isLive: false });
      return state.session;
    });
    if (session?.name === undefined) return update({ session });
  }
}

/**
 * Repeats a request for as long as it fails for a transient reason, and shows that reason.
 * @template T
 * @param {() => Promise<T>} request
 */
async function untilAnswered(request) {
  while (true) {
    try {
      return await request();
    } catch (error) {
      if (!isTransient(statusOf(error))) throw error;
      update({ startError: `${messageOf(error)} (trying again)` });
    }
    await new Promise((resume) => setTimeout(resume, 1000));
  }
}

/** Exchanges a code for a session, which replaces that of all tabs. @param {string} code */
async function signIn(code) {
  const earlier = await untilAnswered(getSession);
  try {
    await untilAnswered(() => send("POST /api/v1/session", {}, { "mycnet-code": code }));
  } catch (error) {
    update({ refusal: messageOf(error) });
    return await untilAnswered(getSession); // An attempt whose answer was lost may have used the code.
  }
  tabs.postMessage("signed in");
  const session = await untilAnswered(getSession);
  if (earlier.name !== undefined) {
    notify(`Signed in with the scope ${session.scope}. The earlier session has ended.`);
  }
  return session;
}

/** Signs in with the code in the URL, if any, and subscribes to the cluster state. */
export async function start() {
  const [, code] = /^#code=([\w-]+)/.exec(location.hash) ?? [];
  if (code !== undefined) history.replaceState(null, "", location.pathname);
  try {
    update({ session: await (code === undefined ? untilAnswered(getSession) : signIn(code)) });
  } catch (error) {
    update({ startError: messageOf(error) });
  }
  if (state.session?.name === undefined) return;
  tabs.addEventListener("message", ({ data }) => {
    if (data === "goodbye") location.reload();
    else if (data === "signed in") untilAnswered(getSession).then((session) => update({ session }));
    else if (data !== "hello") take(data);
  });
  tabs.postMessage("hello");
  // Web Locks are unavailable on pages served over plain HTTP from another machine.
  await (navigator.locks?.request(sharedName, lead) ?? lead());
}

/** Signs all tabs out. */
export async function signOut() {
  try {
    await send("DELETE /api/v1/session", {});
  } catch (error) {
    return notify(`Signing out has failed: ${messageOf(error)}`);
  }
  tabs.postMessage("goodbye");
  location.reload();
}
