/** Workflows: their counts, the runs of one state, and one run's timeline. */
// @ts-check
/** @import { RunPage, RunSummary, StepInfo, StepProgress } from "./types.ts" */
/** @import { WorkflowListing } from "./types.ts" */
import { actionsUnder, auditedRefreshMs, idButton, mayOperate, refreshMs } from "./browse.js";
import { bulkButton, bulkDialog } from "./bulk.js";
import { expire, messageOf, notify, read, send } from "./state.js";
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
  nodeLinks,
  table,
} from "./ui.js";

const root = "/api/v1/workflows";
const action = actionsUnder(root);
const command = "mycnet workflows show --json";
/** Longer results are folded. */
const maxInline = 80;
const tones = {
  running: "info",
  waiting: "info",
  blocked: "degraded",
  stuck: "unhealthy",
  completed: "healthy",
  failed: "unhealthy",
  cancelled: "idle",
  abandoned: "idle",
};

/** The bulk actions that apply to the runs of each state. @type {Record<string, string[]>} */
const bulkActions = {
  running: ["Cancel"],
  waiting: ["Cancel"],
  blocked: ["Retry", "Cancel"],
  stuck: ["Retry", "Cancel"],
  completed: ["Delete"],
  failed: ["Retry", "Delete"],
  cancelled: ["Retry", "Delete"],
};

/** @param {{ state: keyof typeof tones }} it */
const stateBadge = ({ state }) => badge(tones[state], state);

/** @param {Record<string, string>} query @param {string} text */
const link = (query, text) => h("a", { href: `#/workflows?${new URLSearchParams(query)}` }, text);

/** @param {{ name: string, id: string }} run */
const runLink = ({ name, id }, prefix = "") =>
  link({ workflow: name, id }, `${prefix}${name}/${displayName(id)}`);

/** @param {RunSummary["state"]} state */
const countLink = (state) => (/** @type {WorkflowListing} */ { name, counts }) =>
  counts && link({ workflow: name, state }, count(counts[state]));

/** @param {readonly WorkflowListing[]} workflows */
function workflowTable(workflows) {
  return table(workflows, {
    Name: ({ name, problem }) => [name, problem && h("p.note.unhealthy.wrap", problem)],
    "#Running": countLink("running"),
    "#Waiting": countLink("waiting"),
    "#Blocked": countLink("blocked"),
    "#Stuck": countLink("stuck"),
    "#Completed": countLink("completed"),
    "#Failed": countLink("failed"),
    "#Cancelled": countLink("cancelled"),
    Unfinished: ({ versions = {} }) =>
      Object.entries(versions).map(([version, runs]) => `v${version}: ${count(runs)}`).join(", "),
    Hosts: (it) => nodeLinks(it.hosts),
  }, "No workflows. Host one with node.host().");
}

/** @param {StepProgress & Partial<StepInfo>} step */
function outcome({ kind, target, dueAt, error, result, failures }) {
  const text = JSON.stringify(result) ?? "";
  return [
    target && h(".wrap", kind === "child" ? runLink(target) : `${target.name}/${target.id}`),
    dueAt && `until ${dueAt}`,
    error && h(".wrap", error),
    text.length > maxInline
      ? h("details", h("summary", "Result"), jsonBlock(result, command))
      : h(".mono.wrap", text),
    failures.map(({ at, node, reason }) =>
      h(".quiet.wrap", `Failed at ${at} on ${node}: ${reason}`)
    ),
  ];
}

/** Names a wait by its signal, and not by its generated name. @param {string} name */
function stepLabel(name) {
  const [, signal] = /^@signal:(.*)#\d+$/.exec(name) ?? [];
  return signal === undefined ? displayName(name) : `wait for ${displayName(signal)}`;
}

/** @param {RunPage} run */
function timeline({ steps, next }) {
  /** @type {(StepProgress & Partial<StepInfo> & { name: string })[]} */
  const rows = steps.flatMap((it) => it.undo ? [it, { ...it.undo, name: it.name }] : [it]);
  const body = table(rows, {
    Time: (it) => `${it.startedAt ?? it.endedAt ?? ""}`,
    Step: (it) => h("span.mono.wrap", stepLabel(it.name)),
    Kind: (it) => it.kind ?? "undo",
    State: (it) => it.timedOut ? badge("degraded", "timed out") : stateBadge(it),
    "#Attempts": (it) => it.attempts || undefined,
    Outcome: outcome,
  }, "No steps.");
  return card(
    "Timeline",
    body,
    chosen("from") !== "" && h("button", { onClick: () => choose("from", "") }, "First steps"),
    next !== undefined && h("button", { onClick: () => choose("from", `${next}`) }, "Later steps"),
  );
}

/** @param {string} workflow @param {string} id */
function signalForm(workflow, id) {
  /** @param {SubmitEvent & { currentTarget: HTMLFormElement }} event */
  const onSubmit = async (event) => {
    event.preventDefault();
    const { signal, value } = Object.fromEntries(new FormData(event.currentTarget));
    try {
      await send("POST /api/v1/workflows/:workflow/signal", {
        params: { workflow },
        query: { id, name: `${signal}` },
        body: value === "" ? undefined : JSON.parse(`${value}`),
      });
      expire(root);
      notify("Sent the signal.");
    } catch (error) {
      notify(messageOf(error));
    }
  };
  return h(
    "form",
    { onSubmit },
    h("label", "Signal name", h("input", { name: "signal", required: true })),
    h("label", "Value (JSON)", h("input", { name: "value" })),
    h(".tools", h("button.primary", "Send")),
  );
}

/** @param {RunPage} run */
function runSummary(run) {
  const { id, version, startedAt, parent, reason, input, status, result, signals } = run;
  const pendingSignals = signals.length > 0 ? signals : undefined;
  return [
    h("p.mono.wrap.key", displayName(id)),
    h(
      "p.wrap.key",
      stateBadge(run),
      ` Version ${version}, started ${startedAt}`,
    ),
    parent && h("p.wrap.key", runLink(parent, "Parent: ")),
    reason && h("p.wrap.key", reason),
    jsonBlock({ input, status, result, pendingSignals }, command),
  ];
}

/** @param {string} workflow @param {string} id */
function runCards(workflow, id) {
  const name = displayName(id);
  const params = { workflow };
  /** @param {"retry" | "skip" | "cancel" | "delete"} verb */
  const post = (verb) => () =>
    send(`POST /api/v1/workflows/:workflow/${verb}`, { params, query: { id } });
  const forceCancel = () =>
    send("POST /api/v1/workflows/:workflow/cancel", { params, query: { id, force: true } });
  const run = read("GET /api/v1/workflows/:workflow/run", {
    params,
    query: { id, from: Number(chosen("from")) },
  }, auditedRefreshMs);
  /** @param {string[]} states */
  const isIn = (...states) => states.includes(run.value?.state ?? "");
  const isUnfinished = isIn("running", "waiting", "blocked", "stuck");
  const summary = card(
    "Run",
    loaded(run, runSummary),
    isIn("failed", "cancelled", "stuck", "blocked") && action("Retry", post("retry")),
    isIn("stuck") &&
      action("Skip", post("skip"), "Skip the stuck step? Reverse its effect first."),
    isUnfinished && [
      action("Cancel", post("cancel"), `Cancel ${name}, and undo its steps?`),
      action("Force cancel", forceCancel, `End ${name} and undo nothing?`),
    ],
    isIn("completed", "failed", "cancelled") &&
      action("Delete", post("delete"), `Delete ${name} for good?`),
    h("button", { onClick: () => choose("id", "") }, "Close"),
  );
  return [
    isUnfinished ? h(".split", summary, card("Signal", signalForm(workflow, id))) : summary,
    run.value && timeline(run.value),
  ];
}

function selection() {
  const [workflow, state, after, id] = ["workflow", "state", "after", "id"].map(chosen);
  const title = `The ${state} runs of ${workflow}`;
  if (!mayOperate()) return card(title, empty("They need the scope operate."));
  if (id !== "") return runCards(workflow, id);
  if (state === "") return undefined;
  const listing = JSON.stringify([root, workflow, state]);
  const page = read("GET /api/v1/workflows/:workflow/runs", {
    params: { workflow },
    query: { state, limit: 50, after },
  }, auditedRefreshMs);
  const runs = loaded(page, ({ runs }) =>
    table(runs, {
      Id: idButton,
      "#Version": (it) => it.version,
      Since: (it) => `${it.changedAt}`,
      Wakes: ({ wakesAt }) => wakesAt && `${wakesAt}`,
      Reason: ({ reason }) => reason && h("span.wrap", reason),
    }, "No runs were found."));
  const selected =
    /** @type {const} */ ({ root, name: workflow, state, noun: "runs", hasKeys: false });
  const verbs = Object.hasOwn(bulkActions, state) ? bulkActions[state] : [];
  const buttons = verbs.map((verb) => bulkButton(verb, selected));
  return card(title, runs, buttons, pager(listing, page.value?.next));
}

export function workflows() {
  const all = read("GET /api/v1/workflows", {}, refreshMs);
  return [
    heading("Workflows", "Select a count to browse those runs."),
    card("Hosted workflows", loaded(all, ({ workflows }) => workflowTable(workflows))),
    chosen("workflow") !== "" && selection(),
    bulkDialog(),
  ];
}
