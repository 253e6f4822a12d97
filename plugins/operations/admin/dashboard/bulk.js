/** The dialog that changes many jobs or runs: it counts them, asks, and shows the progress. */
// @ts-check
/** @import { Child, PathPrefix, QueryOf } from "./types.ts" */
import { messageOf, notify, reload, send, update } from "./state.js";
import { h } from "./ui.js";

/** @typedef {Record<string, string | undefined>} Filter The dialog's filled fields, as a query. */
/** @typedef {{ matched: number, selection?: object | undefined }} Count */

/**
 * @typedef {object} Operation
 * @property {PathPrefix} root What is under this path is loaded again afterwards.
 * @property {string} title
 * @property {string} verb
 * @property {string} noun In the plural.
 * @property {string} effect
 * @property {boolean} isDestructive
 * @property {string} [confirm] Labels the button of an operation that applies whatever the count.
 * @property {() => Child} fields Those with a name are the filter.
 * @property {(filter: Filter) => Iterable<Count> | AsyncIterable<Count>} count Yields parts.
 * @property {(query: Filter) => AsyncIterable<{ changed: number }>} run Yields each answer.
 */

/**
 * @typedef {object} Progress A change of the filter starts a new one.
 * @property {Operation} operation
 * @property {Filter} filter
 * @property {object | undefined} [selection] Limits the change to what was counted.
 * @property {"edited" | "counting" | "counted" | "running"} phase
 * @property {number} total
 * @property {number} changed
 * @property {string} [error]
 */

/** That of the open dialog. The work on any other one stops. @type {Progress | undefined} */
let current;

/** @type {(count: number, plural: string) => string} */
const countOf = (count, plural) =>
  `${count.toLocaleString("en")} ${count === 1 ? plural.slice(0, -1) : plural}`;

/** @param {Operation} operation @param {Filter} filter */
function begin(operation, filter) {
  current = { operation, filter, phase: "edited", total: 0, changed: 0 };
  update();
  return current;
}

/** @param {Progress} progress */
async function count(progress) {
  Object.assign(progress, { phase: "counting", total: 0, changed: 0, error: undefined });
  update();
  try {
    for await (const part of progress.operation.count(progress.filter)) {
      if (current !== progress) return;
      progress.total += part.matched;
      progress.selection = part.selection ?? progress.selection;
      update();
    }
    progress.phase = "counted";
  } catch (error) {
    Object.assign(progress, { phase: "edited", error: messageOf(error) });
  }
  update();
}

/** @param {Progress} progress */
async function run(progress) {
  const { operation, filter, selection } = progress;
  const changed = () => countOf(progress.changed, operation.noun);
  progress.phase = "running";
  update();
  try {
    for await (const part of operation.run({ ...filter, ...selection })) {
      progress.changed += part.changed;
      if (current !== progress) break;
      update();
    }
    const isDone = current === progress;
    const left = isDone ? progress.total - progress.changed : 0;
    const rest = left > 0
      ? ` Left ${countOf(left, operation.noun)} alone, which changed after the count or refused.`
      : "";
    notify(`${operation.verb}: ${isDone ? "done with" : "stopped after"} ${changed()}.${rest}`);
    if (current === progress) current = undefined;
  } catch (error) {
    progress.phase = "edited";
    progress.error = `Stopped after at least ${changed()}: ${messageOf(error)}`;
  }
  reload(operation.root);
  update();
}

/** @param {HTMLElement} form @returns {Filter} */
function filterIn(form) {
  const filled = [...form.querySelectorAll("input")].filter((it) => it.name && it.value !== "");
  return Object.fromEntries(filled.map(({ name, type, value }) => [
    name,
    type === "datetime-local" ? `${value}Z` : value,
  ]));
}

/** @param {Progress} progress */
function statusOf({ operation: { noun }, phase, total, changed }) {
  if (phase === "edited") return "Count to see how many are selected.";
  if (phase === "counting") return `Counting… ${countOf(total, noun)} so far.`;
  if (phase === "counted") return `Selected: ${countOf(total, noun)}.`;
  return `${changed.toLocaleString("en")} of ${countOf(total, noun)}.`;
}

/** @param {Progress} progress */
function mainButton({ operation, phase, total }) {
  if (phase === "edited" || phase === "counting") {
    return h("button.primary", { disabled: phase === "counting" }, "Count");
  }
  const disabled = phase === "running" || (total === 0 && !operation.confirm);
  const label = operation.confirm ?? `${operation.verb} ${countOf(total, operation.noun)}`;
  // Neither the Enter key in a field nor a double click on Count confirms.
  /** @param {{ currentTarget: HTMLElement, detail: number }} event */
  const onClick = ({ currentTarget, detail }) => {
    if (detail > 1 || current?.phase !== "counted") return;
    if (currentTarget.closest("form")?.reportValidity()) run(current);
  };
  const selector = operation.isDestructive ? "button.danger.solid" : "button.primary";
  return h(selector, { key: "confirm", type: "button", disabled, onClick }, label);
}

/** @param {HTMLDialogElement | null} dialog */
const open = (dialog) => void dialog?.showModal();

/** The dialog of the pending operation, if any. */
export function bulkDialog() {
  const progress = current;
  if (progress === undefined) return null;
  const { operation, phase, total, changed, error } = progress;
  const close = () => {
    current = undefined;
    update();
  };
  // The handlers read `current`, because this drawing may be a frame behind it.
  /** @param {{ currentTarget: HTMLElement }} event */
  const onInput = ({ currentTarget }) => {
    const filter = filterIn(currentTarget);
    if (JSON.stringify(filter) !== JSON.stringify(current?.filter)) begin(operation, filter);
  };
  /** @param {SubmitEvent} event */
  const onSubmit = (event) => {
    event.preventDefault();
    if (current?.phase === "edited") count(current);
  };
  return h(
    "dialog.card",
    { key: operation, ref: open, "aria-labelledby": "question", onClose: close },
    h(
      "form",
      { onInput, onSubmit },
      h("h2", { id: "question" }, operation.title),
      h(operation.isDestructive ? "p.note.unhealthy" : "p.quiet", operation.effect),
      h("fieldset", { disabled: phase === "running" }, operation.fields()),
      h("p", { role: "status" }, statusOf(progress)),
      phase === "running" &&
        h("progress", { "aria-label": "Progress", max: total, value: changed }),
      error && h("p.note.unhealthy", { role: "alert" }, error),
      h(
        ".tools",
        h("button", { type: "button", onClick: close }, phase === "running" ? "Stop" : "Close"),
        mainButton(progress),
      ),
    ),
  );
}

/** A button that opens the dialog. @param {string} label @param {Operation} operation */
export function operationButton(label, operation) {
  const onClick = () => count(begin(operation, {}));
  return h(operation.isDestructive ? "button.danger" : "button", { key: label, onClick }, label);
}

/**
 * Follows a route's cursor, and yields each answer.
 * @template {{ next?: string | undefined }} Answer
 * @param {string} start
 * @param {(after: string) => Promise<Answer>} request
 */
async function* eachAnswer(start, request) {
  /** @type {string | undefined} */
  let after = start;
  while (after !== undefined) {
    /** @type {Answer} */
    const answer = await request(after);
    yield answer;
    after = answer.next;
  }
}

/**
 * A button that changes the jobs or runs of one state, through the routes `count` and `bulk`.
 * @param {string} verb The action, with a capital.
 * @param {{ root: PathPrefix, name: string, state: string, noun: string, hasKeys: boolean }} selection
 */
export function bulkButton(verb, { root, name, state, noun, hasKeys }) {
  /** @param {QueryOf<"GET /api/v1/queues/:queue/count">} query */
  const count = (query) =>
    noun === "jobs"
      ? send("GET /api/v1/queues/:queue/count", { params: { queue: name }, query })
      : send("GET /api/v1/workflows/:workflow/count", { params: { workflow: name }, query });
  /** @param {QueryOf<"POST /api/v1/queues/:queue/bulk">} query */
  const change = (query) =>
    noun === "jobs"
      ? send("POST /api/v1/queues/:queue/bulk", { params: { queue: name }, query })
      : send("POST /api/v1/workflows/:workflow/bulk", { params: { workflow: name }, query });
  const action = verb.toLowerCase();
  const time = { type: "datetime-local", step: 1, max: "9999-12-31T23:59:59" };
  return operationButton(`${verb} many`, {
    root,
    title: `${verb} ${state} ${noun} of ${name}?`,
    verb,
    noun,
    effect: action === "delete"
      ? `This deletes all ${state} ${noun} for good, unless you narrow the selection.`
      : `This applies to all ${state} ${noun}, unless you narrow the selection.`,
    isDestructive: action !== "retry",
    fields: () => [
      hasKeys && h("label", "Key", h("input", { name: "key", autocomplete: "off" })),
      noun === "runs" &&
      h("label", "Version", h("input", { name: "version", type: "number", min: 1 })),
      h("label", "Since (UTC)", h("input", { name: "since", ...time })),
      h("label", "Until (UTC)", h("input", { name: "until", ...time })),
    ],
    count: (filter) => eachAnswer("", (after) => count({ ...filter, state, after })),
    run: (query) =>
      eachAnswer(query.after ?? "", (after) => change({ ...query, state, action, after })),
  });
}
