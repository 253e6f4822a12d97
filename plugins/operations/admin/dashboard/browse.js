/** The common parts of the pages of queues and workflows. */
// @ts-check
/** @import { PathPrefix } from "./types.ts" */
import { expire, messageOf, notify, state } from "./state.js";
import { displayName } from "./stores.js";
import { choose, h } from "./ui.js";

export const refreshMs = 3000;
/** Each read of jobs or runs is audited. */
export const auditedRefreshMs = 10_000;

export const mayOperate = () => state.session?.scope === "operate";

/**
 * Returns a function that makes a button. A click sends its request, and reloads all under `root`.
 * @param {PathPrefix} root
 * @returns {(label: string, request: () => Promise<{ changed: boolean } | undefined>, question?: string, onChanged?: () => void) => ReturnType<typeof h>}
 */
export const actionsUnder = (root) => (label, request, question, onChanged) => {
  const onClick = async () => {
    if (question !== undefined && !confirm(question)) return;
    try {
      const answer = await request();
      if (answer?.changed === false) notify(`${label} has no effect in the current state.`);
      else onChanged?.();
    } catch (error) {
      notify(messageOf(error));
    }
    expire(root);
  };
  return h(question ? "button.danger" : "button", { onClick }, label);
};

/** A button that selects a job, or a run with its first steps. @param {{ id: string }} row */
export function idButton({ id }) {
  const onClick = () => (choose("from", ""), choose("id", id));
  return h("button.link.mono.wrap", { onClick }, displayName(id));
}
