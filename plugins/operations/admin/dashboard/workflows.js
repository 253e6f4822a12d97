/** Workflows: their counts, the runs of one state, and one run's timeline. */
// @ts-check
/** @import { RunPage, RunSummary, StepInfo } from "./types.ts" */
/** @import { WorkflowListing } from "./types.ts" */
import {
  auditedRefreshMs,
  changeButton,
  idButton,
  idFinder,
  isPending,
  mayOperate,
  perform,
  refreshMs,
  requestProps,
} from "./browse.js";
import { bulkButton, bulkDialog } from "./bulk.js";
import { idempotencyOf } from "./intent.js";
import { JsonText, read, send } from "./state.js";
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
  nodeLinks,
  readAt,
  selectedCard,
  table,
} from "./ui.js";

const root = "/api/v1/workflows";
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
  undone: "idle",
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
    Name: (
      { name, problem },
    ) => [h("span.wrap.name", name), problem && h("p.note.unhealthy.wrap", problem)],
    // Before the others, so that a phone shows them.
    "#Failed": countLink("failed"),
    "#Stuck": countLink("stuck"),
    "#Blocked": countLink("blocked"),
    "#Running": countLink("running"),
    "#Waiting": countLink("waiting"),
    "#Completed": countLink("completed"),
    "#Cancelled": countLink("cancelled"),
    Unfinished: ({ versions = {} }) =>
      Object.entries(versions).map(([version, runs]) => `v${version}: ${count(runs)}`).join(", "),
    Hosts: (it) => nodeLinks(it.hosts),
  }, "No workflows. Host one with node.host().");
}

/** @typedef {Partial<Omit<StepInfo, "state">> & { name: string, state: keyof typeof tones }} Row */

/** @param {Row} step */
function outcome({ kind, target, dueAt, error, result, failures = [] }) {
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

/** Returns the rows of a step and its undos, in their order. @param {StepInfo} step */
function rowsOf(step) {
  const { name, kind, undo, earlier } = step;
  /** @type {Row[]} */
  const rows = [];
  if (earlier !== undefined) {
    const { startedAt } = earlier;
    rows.push({ name, kind, startedAt, state: "undone" });
    rows.push({ ...earlier.undo, name });
  }
  rows.push(step);
  if (undo) rows.push({ ...undo, name });
  return rows;
}

/** @param {RunPage} run */
function timeline({ steps, next }) {
  const body = table(steps.flatMap(rowsOf), {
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
  const subject = `run ${workflow} ${id}`;
  /** @param {SubmitEvent & { currentTarget: HTMLFormElement }} event */
  const onSubmit = (event) => {
    event.preventDefault();
    const form = event.currentTarget;
    const { signal, value } = Object.fromEntries(new FormData(form));
    const request = async () => {
      const body = value === "" ? undefined : new JsonText(`${value}`, "Value");
      const input = { params: { workflow }, query: { id, name: `${signal}` }, body };
      const { headers, settle } = idempotencyOf(input);
      await send("POST /api/v1/workflows/:workflow/signal", input, headers);
      settle();
      form.reset();
      return undefined;
    };
    perform({ root, subject, label: "Send", request, done: "Sent the signal." });
  };
  return h(
    "form",
    { key: subject, onSubmit },
    h("label", "Signal name", h("input", { name: "signal", required: true })),
    h("label", "Value (JSON)", h("input", { name: "value" })),
    h(".tools", h("button.primary", requestProps(isPending(subject)), "Send")),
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

/** @param {string} workflow @param {string} id @param {string} version See `read`. */
function runCards(workflow, id, version) {
  const name = displayName(id);
  const params = { workflow };
  const input = { params, query: { id, from: Number(chosen("from")) } };
  const run = read("GET /api/v1/workflows/:workflow/run", input, auditedRefreshMs, version);
  /**
   * @param {string} label
   * @param {"retry" | "skip" | "cancel" | "delete"} verb
   * @param {string} [question]
   * @param {{ force?: true }} [options]
   */
  const button = (label, verb, question, options) => {
    const query = { id, ...options };
    const request = () => send(`POST /api/v1/workflows/:workflow/${verb}`, { params, query });
    return changeButton({ root, subject: `run ${workflow} ${id}`, label, request, question });
  };
  /** @param {string[]} states */
  const isIn = (...states) => states.includes(run.value?.state ?? "");
  const isUnfinished = isIn("running", "waiting", "blocked", "stuck");
  const summary = selectedCard(
    `${workflow} ${id}`,
    "Run",
    loaded(run, runSummary),
    readAt(run),
    isIn("failed", "cancelled", "stuck", "blocked") && button("Retry", "retry"),
    isIn("stuck") && button("Skip", "skip", "Skip the stuck step? Reverse its effect first."),
    isUnfinished && [
      button("Cancel", "cancel", `Cancel ${name}, and undo its steps?`),
      button("Force cancel", "cancel", `End ${name} and undo nothing?`, { force: true }),
    ],
    isIn("completed", "failed", "cancelled") &&
      button("Delete", "delete", `Delete ${name} for good?`),
    h("button", { onClick: () => choose("id", "") }, "Close"),
  );
  return [
    h(isUnfinished ? ".split" : ".stack", [
      summary,
      isUnfinished && card("Signal", signalForm(workflow, id)),
    ]),
    run.value && timeline(run.value),
  ];
}

/** The runs are read again whenever their counts change. @param {WorkflowListing} [status] */
function selection(status) {
  const version = JSON.stringify(status?.counts ?? {});
  const [workflow, state, after, id] = ["workflow", "state", "after", "id"].map(chosen);
  const title = `The ${state} runs of ${workflow}`;
  if (!mayOperate()) return card(title, empty("They need the scope operate."));
  if (id !== "") return runCards(workflow, id, version);
  if (state === "") return undefined;
  const listing = JSON.stringify([root, workflow, state]);
  const input = { params: { workflow }, query: { state, limit: 50, after } };
  const page = read("GET /api/v1/workflows/:workflow/runs", input, auditedRefreshMs, version);
  const runs = loaded(page, ({ runs, next }) =>
    table(runs, {
      Id: idButton,
      "#Version": (it) => it.version,
      Since: (it) => `${it.changedAt}`,
      Wakes: ({ wakesAt }) => wakesAt && `${wakesAt}`,
      Reason: ({ reason }) => reason && h("span.wrap", reason),
    }, emptyPageText("No runs were found.", next)));
  const selected =
    /** @type {const} */ ({ root, name: workflow, state, noun: "runs", hasKeys: false });
  const verbs = Object.hasOwn(bulkActions, state) ? bulkActions[state] : [];
  const buttons = verbs.map((verb) => bulkButton(verb, selected));
  return selectedCard("", title, runs, buttons, pager(listing, page.value?.next));
}

export function workflows() {
  const all = read("GET /api/v1/workflows", {}, refreshMs);
  const known = all.value?.workflows ?? [];
  return [
    heading("Workflows", "Select a count to browse those runs.", idFinder("workflow", known)),
    card("Hosted workflows", loaded(all, ({ workflows }) => workflowTable(workflows))),
    chosen("workflow") !== "" && selection(known.find((it) => it.name === chosen("workflow"))),
    bulkDialog(),
  ];
}
