/** Operator actions on a node. Each explains its effect and asks for confirmation. */
// @ts-check
/** @import { BodyOf, Child, ClusterNode } from "./types.ts" */
import { clusterNow, messageOf, notify, send, state, update, view } from "./state.js";
import { h, loaded } from "./ui.js";

/** @type {(label: string, name: string, options: readonly string[], unset?: string) => Child} */
const select = (label, name, options, unset) =>
  h(
    "label",
    label,
    h(
      "select",
      { name },
      unset && h("option", { value: "" }, unset),
      options.map((it) => h("option", { key: it }, it)),
    ),
  );

/**
 * @typedef {object} Action
 * @property {string} label
 * @property {string} question The dialog's title, without the node's id.
 * @property {string} effect
 * @property {string[]} [details]
 * @property {string} confirm The label of the button that runs the action.
 * @property {boolean} [isDestructive] The dashboard cannot undo it.
 * @property {(id: string) => Child} [fields]
 * @property {(node: ClusterNode) => string | false} [hindrance] Why the action is disabled.
 */

/** @typedef {BodyOf<"POST /api/v1/cluster/nodes/:id/actions">} ActionBody */

/** @type {Record<string, Action> & Record<Exclude<ActionBody["do"], "config">, Action>} */
const actions = {
  logLevel: {
    label: "Log level",
    question: "Change the log level of",
    effect: "The change lasts until the node's process exits.",
    confirm: "Apply",
    fields: () => select("Level", "level", ["debug", "info", "warn", "error"]),
  },
  strategy: {
    label: "Load balancing",
    question: "Change the load balancing of",
    effect: "Applies to the calls that this node makes, until its process exits.",
    confirm: "Apply",
    fields: (id) =>
      loaded(view("routing", id), ({ balancers, routes }) => [
        select("Balancer", "balancer", balancers, "as configured"),
        select(
          "Service",
          "service",
          routes.map((it) => it.service),
          "all services without their own rule",
        ),
      ]),
  },
  drain: {
    label: "Drain",
    question: "Drain",
    effect: "The node accepts no new work. Only a restart ends a drain. " +
      "Work that outlasts its drain timeout is aborted.",
    confirm: "Drain node",
    isDestructive: true,
    hindrance: (node) => node.state.startsWith("drain") && `The node is already ${node.state}.`,
  },
  restart: {
    label: "Restart",
    question: "Restart",
    effect: "The node finishes its running work, for up to 15 minutes. " +
      "Then it drains and exits, and its supervisor starts it again. " +
      "Settings changed at runtime, its log buffer and its chart history are lost.",
    confirm: "Restart node",
    isDestructive: true,
    hindrance: ({ own }) =>
      !own?.supervised && "The node has no supervisor. Start it with mycnet node --supervise.",
  },
  remove: {
    label: "Remove",
    question: "Remove",
    effect: "This permanently removes the node from the cluster. It cannot be undone.",
    details: [
      "Its links are closed, and every node rejects it from now on.",
      "Its process keeps running until you stop it.",
      "To return, it needs a new invitation and an empty state folder.",
    ],
    confirm: "Remove node",
    isDestructive: true,
    fields: (id) =>
      h(
        "label",
        `Type ${id} to confirm`,
        h("input", { required: true, autocomplete: "off", pattern: id.replaceAll(".", "\\.") }),
      ),
  },
};

/**
 * The action buttons for a node. An unresponsive node can only be removed.
 * @param {ClusterNode} node
 */
export function actionButtons(node) {
  if (state.session?.scope !== "operate") return [];
  return Object.entries(actions).filter(([name]) =>
    name === "remove" ? node.id !== clusterNow().seenFrom : node.own
  )
    .map(([name, { label, hindrance, isDestructive }]) => {
      const title = hindrance?.(node) || undefined;
      // A disabled button would tell its reason only to a mouse.
      const onClick = () => title ? notify(title) : update({ asking: { name, id: node.id } });
      const selector = name === "remove"
        ? "button.danger.solid"
        : isDestructive
        ? "button.danger"
        : "button";
      return h(
        selector,
        { key: name, title, "aria-disabled": title !== undefined, onClick },
        label,
      );
    });
}

/** @param {SubmitEvent & { currentTarget: HTMLFormElement }} event */
async function submit(event) {
  event.preventDefault();
  const form = event.currentTarget;
  const { asking } = state;
  const fields = Object.fromEntries([...new FormData(form)].filter(([, it]) => it !== ""));
  if (asking === undefined || asking.isBusy) return;
  asking.isBusy = true;
  update();
  try {
    // The node validates the fields of the form.
    const body = /** @type {ActionBody} */ ({ do: asking.name, ...fields });
    await send("POST /api/v1/cluster/nodes/:id/actions", { params: { id: asking.id }, body });
    form.closest("dialog")?.close();
    const { label } = actions[asking.name];
    notify(
      asking.name === "remove" ? `Removed ${asking.id}.` : `${label} requested for ${asking.id}.`,
    );
  } catch (error) {
    Object.assign(asking, { isBusy: false, error: messageOf(error) });
    update();
  }
}

/** @param {HTMLDialogElement | null} dialog */
const open = (dialog) => void dialog?.showModal();

/** The confirmation dialog of the pending action, if any. */
export function confirmation() {
  if (state.asking === undefined) return null;
  const { asking } = state;
  const { name, id, error, isBusy } = asking;
  const { question, effect, details, confirm, fields, isDestructive } = actions[name];
  return h(
    "dialog.card",
    {
      key: asking,
      ref: open,
      "aria-labelledby": "question",
      "aria-describedby": "effect",
      onClose: () => state.asking === asking && update({ asking: undefined }),
    },
    h(
      "form",
      { onSubmit: submit },
      h("h2", { id: "question" }, `${question} ${id}?`),
      h(isDestructive ? "p.note.unhealthy" : "p.quiet", { id: "effect" }, effect),
      details && h("ul", details.map((it) => h("li", it))),
      fields?.(id),
      error && h("p.note.unhealthy", { role: "alert" }, error),
      h(
        ".tools",
        h("button", {
          type: "button",
          onClick: ({ currentTarget }) => currentTarget.closest("dialog")?.close(),
        }, "Cancel"),
        h(isDestructive ? "button.danger.solid" : "button.primary", { disabled: isBusy }, confirm),
      ),
    ),
  );
}
