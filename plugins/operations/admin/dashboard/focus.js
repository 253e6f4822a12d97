/**
 * Keeps the viewport and the keyboard's focus with what the operator is working on.
 *
 * A selected item's card may open far from its row, and an action may remove or disable its own
 * button. The focus would then fall back to the start of the page.
 */
// @ts-check

/** What had the focus when each open card appeared, by `data-selected`. @type {Map<string, Element | null>} */
let openers = new Map();
/** The card that was opened last. It is kept in view until it has loaded. @type {Element | undefined} */
let opening;
/** The surroundings of what has opened the dialog, while there is one. @type {Element[] | undefined} */
let behindDialog;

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

/** @param {readonly Element[]} surroundings */
function focusNearest(surroundings) {
  const nearest = surroundings.find((it) => it.isConnected && !it.matches(":disabled"));
  if (nearest !== document.activeElement) focus(nearest);
}

const selectedCards = () => [...document.querySelectorAll("[data-selected]")];
/** @param {Element} card */
const idOf = (card) => card.getAttribute("data-selected") ?? "";

/** Shows the card that has just opened. Closing one returns to its opener. */
function followSelection(/** @type {Element | null} */ focused) {
  const before = openers;
  const cards = selectedCards();
  openers = new Map(cards.map((it) => [idOf(it), before.get(idOf(it)) ?? focused]));
  const opened = cards.findLast((it) => !before.has(idOf(it)));
  if (opened !== undefined) {
    opening = opened;
    focus(opened);
  } else if (!focused?.isConnected) {
    const [, opener] = [...before].find(([id]) => !openers.has(id)) ?? [];
    if (opener instanceof HTMLElement) opener.focus();
  }
  if (opening?.isConnected) reveal(opening);
  if (!opening?.querySelector("p[aria-busy=true]")) opening = undefined;
}

/**
 * Shows a card again when its opener is clicked again, which changes nothing that is drawn.
 * @param {MouseEvent} event
 */
export function revealAgain({ target }) {
  const control = target instanceof Element && target.closest("td button, td a");
  const card = selectedCards().findLast((it) => control && openers.get(idOf(it)) === control);
  if (card === undefined) return;
  reveal(card);
  focus(card);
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
  const hasDialog = document.querySelector("dialog") !== null;
  if (isNewPage) {
    focus(document.querySelector("main"));
    scrollTo(0, 0);
  } else focusNearest(hasDialog ? surroundings : behindDialog ?? surroundings);
  behindDialog = hasDialog ? behindDialog ?? surroundings : undefined;
  followSelection(focused);
}
