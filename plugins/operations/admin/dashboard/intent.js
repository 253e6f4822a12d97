/** Makes one intent of the operator have one effect, even if a key or a request repeats it. */
// @ts-check

/** Presses of a key within this time are one, like the clicks of a double click. In ms. */
const doublePressMs = 500;
/** What sends a request when it is activated. */
const senders = "form, dialog, button[aria-busy]";
let lastPressMs = -Infinity;

/** @param {KeyboardEvent} event */
function activates({ key, target }) {
  if (!(target instanceof Element) || target.matches("textarea, select")) return false;
  return key === "Enter" || (key === " " && target.matches("button"));
}

/** @param {KeyboardEvent} event */
function ignoreRepeat(event) {
  const isSecond = event.timeStamp - lastPressMs < doublePressMs;
  lastPressMs = activates(event) ? event.timeStamp : -Infinity;
  if (!activates(event) || !(event.repeat || isSecond)) return;
  if (/** @type {Element} */ (event.target).closest(senders)) event.preventDefault();
}

/** Makes a held or twice pressed key act once. Any other input in between starts a new intent. */
export function ignoreRepeatedKeys() {
  addEventListener("keydown", ignoreRepeat, true);
  for (const type of ["input", "pointerdown", "hashchange"]) {
    addEventListener(type, () => lastPressMs = -Infinity, true);
  }
}

/** The keys of the requests whose outcome is unknown, by their content. @type {Map<string, string>} */
const unsettled = new Map();

/**
 * Returns a request's idempotency key. The same content has the same key until `settle` is called,
 * which is for when the node has said what became of the request.
 * @param {...unknown} content
 */
export function idempotencyOf(...content) {
  const id = JSON.stringify(content);
  // `randomUUID` is unavailable on pages served over plain HTTP from another machine.
  const key = unsettled.get(id) ?? crypto.getRandomValues(new Uint32Array(4)).join("-");
  unsettled.set(id, key);
  return { headers: { "idempotency-key": key }, settle: () => void unsettled.delete(id) };
}
