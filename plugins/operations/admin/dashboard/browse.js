/** The common parts of the pages that browse and change data. */
// @ts-check
/** @import { Child, PathPrefix, Props } from "./types.ts" */
import { messageOf, notify, reload, state, update } from "./state.js";
import { displayName } from "./stores.js";
import { choose, chosen, h } from "./ui.js";

export const refreshMs = 3000;
/** Each read of jobs or runs is audited. */
export const auditedRefreshMs = 10_000;

export const mayOperate = () => state.session?.scope === "operate";

/**
 * @typedef {object} Change
 * @property {PathPrefix} root What is under this path is loaded again afterwards.
 * @property {string} subject Names what it changes, which has one change at a time.
 * @property {string} label
 * @property {() => Promise<{ changed?: boolean } | object | undefined>} request
 * @property {string} [done] Says that it has succeeded.
 * @property {string} [question] Asked first.
 * @property {() => void} [onChanged]
 */

/** The label of the change in flight, by its subject. @type {Map<string, string>} */
const pending = new Map();

/** Sends a change and shows its answer, unless its subject is busy. @param {Change} change */
export async function perform(change) {
  const { root, subject, label, request, done = `${label}: done.`, question, onChanged } = change;
  if (pending.has(subject) || (question !== undefined && !confirm(question))) return;
  pending.set(subject, label);
  update();
  let notice = done;
  try {
    if (Object(await request()).changed === false) {
      notice = `${label} has no effect in the current state.`;
    } else onChanged?.();
  } catch (error) {
    notice = messageOf(error);
  }
  await reload(root);
  pending.delete(subject);
  notify(notice);
}

/**
 * Returns the properties of a button that sends a request. A disabled one would lose the focus.
 * @param {boolean} isBusy
 * @param {() => unknown} [send] Without it, the button submits its form.
 * @returns {Props}
 */
export function requestProps(isBusy, send) {
  return {
    "aria-disabled": isBusy,
    "aria-busy": isBusy,
    onClick(event) {
      // The second click of a double click may come after a quick answer.
      if (isBusy || event.detail > 1) event.preventDefault();
      else send?.();
    },
  };
}

/** @param {string} subject */
export const isPending = (subject) => pending.has(subject);

/**
 * A button that makes a change.
 * @param {Change} change
 * @param {string} key A button with another key never takes over this one's focus.
 */
export function changeButton(change, key = change.label) {
  const props = requestProps(isPending(change.subject), () => perform(change));
  return h(change.question ? "button.danger" : "button", { ...props, key }, change.label);
}

/** Selects a job, or a run with its first steps. @param {string} id */
function selectId(id) {
  choose("from", "");
  choose("id", id);
}

/** @param {{ id: string }} row */
export function idButton({ id }) {
  return h("button.link.mono.wrap", { onClick: () => selectId(id) }, displayName(id));
}

/**
 * A form that opens a job or a run, whatever its state.
 * @param {"queue" | "workflow"} kind
 * @param {readonly { name: string }[]} all The queues or workflows.
 * @returns {Child}
 */
export function idFinder(kind, all) {
  if (!mayOperate() || all.length === 0) return undefined;
  const label = kind === "queue" ? "Find a job by id" : "Find a run by id";
  /** @type {Props["onSubmit"]} */
  const onSubmit = (event) => {
    event.preventDefault();
    const data = new FormData(event.currentTarget);
    for (const name of ["state", "after"]) choose(name, "");
    choose(kind, `${data.get(kind)}`);
    selectId(`${data.get("id")}`);
  };
  const options = all.map(({ name }) =>
    h("option", { key: name, selected: name === chosen(kind) }, name)
  );
  return h(
    "form.tools.finder",
    { onSubmit },
    h("select", { name: kind, "aria-label": `The ${kind} to search` }, options),
    h("input", {
      type: "search",
      name: "id",
      required: true,
      "aria-label": label,
      placeholder: label,
    }),
    h("button", "Find"),
  );
}
