/**
 * Keeps the viewport and the keyboard's focus with what the operator is working on.
 *
 * A selected item's card may open far from its row, and an action may remove its own button. The
 * focus would then fall back to the start of the page.
 */
// @ts-check

/**
 * @typedef {object} OpenCard
 * @property {Element | null} opener What had the focus when it opened.
 * @property {boolean} isLoaded
 */

/** By `data-selected`. @type {Map<string, OpenCard>} */
let openCards = new Map();

/** @param {Element | null | undefined} element */
function focus(element) {
  if (element instanceof HTMLElement) element.focus({ preventScroll: true });
}

/** @param {Element} card */
function reveal(card) {
  const { top } = card.getBoundingClientRect();
  if (top < 0 || top > innerHeight / 2) card.scrollIntoView({ block: "start" });
}

/** Returns an element and the cards and the page around it, the innermost first. */
function surroundingsOf(/** @type {Element | null} */ element) {
  const all = [];
  for (let it = element; it; it = it.parentElement?.closest(".card, main") ?? null) all.push(it);
  return all;
}

/** Shows the innermost card that has just opened or loaded. Closing one returns to its opener. */
function followSelection(/** @type {Element | null} */ focused) {
  const before = openCards;
  openCards = new Map();
  const cards = [...document.querySelectorAll("[data-selected]")];
  for (const card of cards) {
    const id = card.getAttribute("data-selected") ?? "";
    const known = before.get(id);
    const isLoaded = known?.isLoaded || card.querySelector("p[aria-busy=true]") === null;
    openCards.set(id, { opener: known?.opener ?? focused, isLoaded });
    if (card !== cards.at(-1) || known?.isLoaded) continue;
    reveal(card);
    if (known === undefined) return focus(card);
  }
  const closed = [...before].find(([id]) => !openCards.has(id))?.[1];
  if (closed?.opener instanceof HTMLElement && !focused?.isConnected) closed.opener.focus();
}

/**
 * Draws the page, and then places the focus.
 * @param {() => void} draw
 * @param {boolean} isNewPage
 */
export function drawWithFocus(draw, isNewPage) {
  const focused = document.activeElement;
  const surroundings = surroundingsOf(focused);
  draw();
  if (isNewPage) {
    focus(document.querySelector("main"));
    scrollTo(0, 0);
  } else if (!focused?.isConnected) focus(surroundings.find((it) => it.isConnected));
  followSelection(focused);
}
