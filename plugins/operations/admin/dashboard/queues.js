/** Job queues: their counts, the jobs of one state, and one job. */
// @ts-check
/** @import { Change } from "./browse.js" */
/** @import { JobInfo, QueueStatus } from "./types.ts" */
import {
  auditedRefreshMs,
  changeButton,
  idButton,
  idFinder,
  mayOperate,
  refreshMs,
} from "./browse.js";
import { bulkButton, bulkDialog, operationButton } from "./bulk.js";
import { read, send } from "./state.js";
import { displayName, emptyPageText, jsonBlock, pager } from "./stores.js";
import {
  badge,
  card,
  choose,
  chosen,
  count,
  empty,
  h,
  heading,
  loaded,
  nodeLink,
  readAt,
  selectedCard,
  table,
  time,
} from "./ui.js";

const root = "/api/v1/queues";

/** @param {JobInfo["state"]} state @returns {(queue: QueueStatus) => ReturnType<typeof h>} */
const countLink = (state) => ({ name, counts }) =>
  h("a", { href: `#/queues?${new URLSearchParams({ queue: name, state })}` }, count(counts[state]));

/** The bulk actions that apply to the jobs of each state. @type {Record<string, string[]>} */
const bulkActions = {
  waiting: ["Cancel", "Delete"],
  delayed: ["Retry", "Cancel", "Delete"],
  running: ["Cancel"],
  completed: ["Delete"],
  failed: ["Retry", "Delete"],
  cancelled: ["Retry", "Delete"],
};

/** @param {QueueStatus} queue */
function stateBadge({ paused, heldUntil, unreadable }) {
  if (paused) return badge("degraded", "paused");
  if (heldUntil !== undefined) {
    return badge("degraded", `held until ${time(new Date(heldUntil).getTime())}`);
  }
  if (unreadable > 0) return badge("degraded", `${unreadable} unreadable`);
  return badge("healthy", "active");
}

/** Resuming also ends a handler's hold. @param {QueueStatus} queue */
function pauseButton({ name, paused, heldUntil }) {
  const isHeld = paused || heldUntil !== undefined;
  const verb = isHeld ? "resume" : "pause";
  return changeButton({
    root,
    subject: `queue ${name}`,
    label: isHeld ? "Resume" : "Pause",
    request: () => send(`POST /api/v1/queues/:queue/${verb}`, { params: { queue: name } }),
    done: `${isHeld ? "Resumed" : "Paused"} the queue ${name}.`,
  }, "pause or resume");
}

/** @param {JobInfo["failures"][number]} failure */
function failureCell({ at, node, reason, causes = [] }) {
  return [
    h("div.quiet", `${at}`),
    h("div", nodeLink(node)),
    h("div.wrap", reason),
    causes.map((it) => h("div.wrap", `caused by: ${it}`)),
  ];
}

/** @param {QueueStatus} queue */
function destroyButton({ name, counts }) {
  const pattern = name.replaceAll(".", "\\.");
  return operationButton(`Delete the queue ${name}`, {
    root,
    title: `Delete the queue ${name}?`,
    verb: "Delete",
    noun: "jobs",
    effect: "This deletes its settings and all its jobs for good. Running jobs are cancelled.",
    isDestructive: true,
    confirm: "Delete the queue and all its jobs",
    fields: () =>
      h(
        "label",
        `Type ${name} to confirm`,
        h("input", { required: true, autocomplete: "off", pattern }),
      ),
    count: () => [{ matched: Object.values(counts).reduce((sum, it) => sum + it, 0) }],
    async *run() {
      for (let isDone = false; !isDone;) {
        const page = await send("POST /api/v1/queues/:queue/destroy", { params: { queue: name } });
        isDone = page.isDone;
        if (isDone && chosen("queue") === name) choose("queue", "");
        yield { changed: page.deleted };
      }
    },
  });
}

/** @param {readonly QueueStatus[]} queues */
function queueTable(queues) {
  return table(queues, {
    Name: (it) => h("span.wrap.name", it.name),
    // Before the others, so that a phone shows it.
    "#Failed": countLink("failed"),
    State: stateBadge,
    "#Waiting": countLink("waiting"),
    "#Delayed": countLink("delayed"),
    "#Running": countLink("running"),
    "#Completed": countLink("completed"),
    "#Cancelled": countLink("cancelled"),
    "#Oldest wait": (it) => `${count(it.oldestWaitingMs / 1000)} s`,
    "#Workers": (it) => it.workers.length,
    Action: (it) => mayOperate() && pauseButton(it),
  }, "No queues. Create one with node.queue() or node.work().");
}

/** @param {string} queue @param {string} id @param {string} version See `read`. */
function jobCard(queue, id, version) {
  const input = { params: { queue }, query: { id } };
  const job = read("GET /api/v1/queues/:queue/job", input, auditedRefreshMs, version);
  const body = loaded(
    job,
    ({ state, input, progress, result, unreadable, failures }) => [
      jsonBlock({ state, input, progress, result, unreadable }, "mycnet queues get"),
      table(failures, { "Failed attempts": failureCell }, "No attempt has failed."),
      failures.map(({ stack }) => stack && h("pre", { tabIndex: 0 }, stack)),
    ],
  );
  /** @param {string[]} states */
  const isIn = (...states) => states.includes(job.value?.state ?? "");
  const close = () => choose("id", "");
  /** @type {(verb: "retry" | "cancel" | "delete") => Omit<Change, "label">} */
  const change = (verb) => ({
    root,
    subject: `job ${queue} ${id}`,
    request: () => send(`POST /api/v1/queues/:queue/${verb}`, input),
  });
  const name = displayName(id);
  return selectedCard(
    `${queue} ${id}`,
    "Job",
    [h("p.mono.wrap.key", name), body],
    readAt(job),
    isIn("failed", "cancelled", "delayed") && changeButton({ ...change("retry"), label: "Retry" }),
    isIn("waiting", "running", "delayed") &&
      changeButton({ ...change("cancel"), label: "Cancel", question: `Cancel the job ${name}?` }),
    isIn("waiting", "delayed", "completed", "failed", "cancelled") &&
      changeButton({
        ...change("delete"),
        label: "Delete",
        question: `Delete the job ${name} for good?`,
        onChanged: close,
      }),
    h("button", { onClick: close }, "Close"),
  );
}

/** @param {string} queue @param {string} state @param {string} version See `read`. */
function jobList(queue, state, version) {
  const listing = JSON.stringify([root, queue, state]);
  const input = { params: { queue }, query: { state, limit: 50, after: chosen("after") } };
  const page = read("GET /api/v1/queues/:queue/jobs", input, auditedRefreshMs, version);
  const jobs = loaded(page, ({ jobs, next }) =>
    table(jobs, {
      Id: idButton,
      Key: ({ key }) => key && h("span.mono.wrap", displayName(key)),
      [state === "delayed" ? "Due" : "Since"]: (it) => `${it.at}`,
      "#Attempts": (it) => it.attempts,
      Node: ({ node }) => node && nodeLink(node),
    }, emptyPageText("No jobs were found.", next)));
  const selection =
    /** @type {const} */ ({ root, name: queue, state, noun: "jobs", hasKeys: true });
  const verbs = Object.hasOwn(bulkActions, state) ? bulkActions[state] : [];
  const buttons = verbs.map((verb) => bulkButton(verb, selection));
  const title = `The ${state} jobs of ${queue}`;
  return selectedCard("", title, jobs, buttons, pager(listing, page.value?.next));
}

/** The jobs are read again whenever their queue's counts change. @param {QueueStatus} [status] */
function selection(status) {
  const queue = chosen("queue");
  const state = chosen("state");
  const id = chosen("id");
  if (!mayOperate()) return card(`The jobs of ${queue}`, empty("They need the scope operate."));
  const version = JSON.stringify(status?.counts ?? {});
  return h(id && state ? ".split.record" : ".stack", [
    state !== "" && jobList(queue, state, version),
    id !== "" && jobCard(queue, id, version),
  ]);
}

export function queues() {
  const all = read("GET /api/v1/queues", {}, refreshMs);
  const known = all.value?.queues ?? [];
  const selected = known.find((it) => it.name === chosen("queue"));
  return [
    heading("Queues", "Select a count to browse those jobs.", idFinder("queue", known)),
    card(
      "Job queues",
      loaded(all, ({ queues }) => queueTable(queues)),
      selected && mayOperate() && destroyButton(selected),
    ),
    chosen("queue") !== "" && selection(selected),
    bulkDialog(),
  ];
}
