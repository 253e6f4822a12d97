/** Job queues: their counts, the jobs of one state, and one job. */
// @ts-check
/** @import { JobInfo, QueueStatus } from "./types.ts" */
import { actionsUnder, auditedRefreshMs, idButton, mayOperate, refreshMs } from "./browse.js";
import { bulkButton, bulkDialog, operationButton } from "./bulk.js";
import { read, send } from "./state.js";
import { displayName, jsonBlock, pager } from "./stores.js";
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
  table,
} from "./ui.js";

const root = "/api/v1/queues";
const action = actionsUnder(root);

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
    const end = new Date(heldUntil);
    const time = end.toLocaleTimeString([], { timeStyle: "short" });
    return h("span", { title: end.toLocaleString() }, badge("degraded", `held until ${time}`));
  }
  if (unreadable > 0) return badge("degraded", `${unreadable} unreadable`);
  return badge("healthy", "active");
}

/** Resuming also ends a handler's hold. @param {QueueStatus} queue */
function pauseButton({ name, paused, heldUntil }) {
  if (paused || heldUntil !== undefined) {
    return action(
      "Resume",
      () => send("POST /api/v1/queues/:queue/resume", { params: { queue: name } }),
    );
  }
  return action(
    "Pause",
    () => send("POST /api/v1/queues/:queue/pause", { params: { queue: name } }),
  );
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
    appliesToNone: true,
    fields: () =>
      h(
        "label",
        `Type ${name} to confirm`,
        h("input", { required: true, autocomplete: "off", pattern }),
      ),
    count: () => [Object.values(counts).reduce((sum, it) => sum + it, 0)],
    async *run() {
      for (let isDone = false; !isDone;) {
        const page = await send("POST /api/v1/queues/:queue/destroy", { params: { queue: name } });
        isDone = page.isDone;
        if (isDone && chosen("queue") === name) choose("queue", "");
        yield page.deleted;
      }
    },
  });
}

/** @param {readonly QueueStatus[]} queues */
function queueTable(queues) {
  return table(queues, {
    Name: (it) => it.name,
    State: stateBadge,
    "#Waiting": countLink("waiting"),
    "#Delayed": countLink("delayed"),
    "#Running": countLink("running"),
    "#Completed": countLink("completed"),
    "#Failed": countLink("failed"),
    "#Cancelled": countLink("cancelled"),
    "#Oldest wait": (it) => `${count(it.oldestWaitingMs / 1000)} s`,
    "#Workers": (it) => it.workers.length,
    Action: (it) => mayOperate() && pauseButton(it),
  }, "No queues. Create one with node.queue() or node.work().");
}

/** @param {string} queue @param {string} id */
function jobCard(queue, id) {
  const params = { queue };
  /** @param {"retry" | "cancel" | "delete"} verb */
  const post = (verb) => () =>
    send(`POST /api/v1/queues/:queue/${verb}`, { params, query: { id } });
  const job = read("GET /api/v1/queues/:queue/job", { params, query: { id } }, auditedRefreshMs);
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
  return card(
    "Job",
    [h("p.mono.wrap.key", displayName(id)), body],
    isIn("failed", "cancelled", "delayed") &&
      action("Retry", post("retry")),
    isIn("waiting", "running", "delayed") &&
      action("Cancel", post("cancel"), `Cancel the job ${displayName(id)}?`),
    isIn("waiting", "delayed", "completed", "failed", "cancelled") &&
      action(
        "Delete",
        post("delete"),
        `Delete the job ${displayName(id)} for good?`,
        close,
      ),
    h("button", { onClick: close }, "Close"),
  );
}

function jobList() {
  const [queue, state, after, selected] = ["queue", "state", "after", "id"].map(chosen);
  const title = `The ${state} jobs of ${queue}`;
  if (!mayOperate()) return card(title, empty("They need the scope operate."));
  const listing = JSON.stringify([root, queue, state]);
  const page = read("GET /api/v1/queues/:queue/jobs", {
    params: { queue },
    query: { state, limit: 50, after },
  }, auditedRefreshMs);
  const jobs = loaded(page, ({ jobs }) =>
    table(jobs, {
      Id: idButton,
      Key: ({ key }) => key && h("span.mono.wrap", displayName(key)),
      [state === "delayed" ? "Due" : "Since"]: (it) => `${it.at}`,
      "#Attempts": (it) => it.attempts,
      Node: ({ node }) => node && nodeLink(node),
    }, "No jobs were found."));
  const selection =
    /** @type {const} */ ({ root, name: queue, state, noun: "jobs", hasKeys: true });
  const verbs = Object.hasOwn(bulkActions, state) ? bulkActions[state] : [];
  const buttons = verbs.map((verb) => bulkButton(verb, selection));
  return h(selected ? ".split.record" : ".stack", [
    card(title, jobs, buttons, pager(listing, page.value?.next)),
    selected !== "" && jobCard(queue, selected),
  ]);
}

export function queues() {
  const all = read("GET /api/v1/queues", {}, refreshMs);
  const selected = all.value?.queues.find((it) => it.name === chosen("queue"));
  return [
    heading("Queues", "Select a count to browse those jobs."),
    card(
      "Job queues",
      loaded(all, ({ queues }) => queueTable(queues)),
      selected && mayOperate() && destroyButton(selected),
    ),
    chosen("queue") !== "" && jobList(),
    bulkDialog(),
  ];
}
