// Opens and closes the card of a server, link, message or entry. Time stands still while it is open.

/** @import { Selection } from "./state.js" */
import { byId } from "./dom.js";
import { pause, play } from "./player.js";
import { order } from "./session.js";
import { changed, state } from "./state.js";

const GAP = 10;

/** @type {Element | null} */
let anchor = null;
let resume = false;

/**
 * The properties of an element that opens a card.
 * @param {Selection} selection
 */
export function selects(selection) {
  return { onclick: (/** @type {Event} */ event) => select(selection, event.currentTarget) };
}

/**
 * @param {Selection} selection
 * @param {EventTarget | null} target
 */
function select(selection, target) {
  resume = state.playing || (state.selection !== null && resume);
  pause();
  if (target instanceof Element && !byId("card").contains(target)) anchor = target;
  changed({ selection });
  queueMicrotask(() => byId("card").focus({ preventScroll: true }));
}

export function deselect() {
  if (!state.selection) return;
  const focused = byId("card").contains(document.activeElement);
  if (focused && (anchor instanceof HTMLElement || anchor instanceof SVGElement)) {
    anchor.focus({ preventScroll: true });
  }
  changed({ selection: null });
  if (resume) play();
}

/**
 * Gives the order of a card's button, and closes the card.
 * @param {string} line
 */
export function decide(line) {
  deselect();
  return order(line);
}

/** Puts the card beside what it is about, inside the window. */
export function placeCard() {
  const card = byId("card");
  if (!anchor?.isConnected) return;
  const { left, right, top, height } = anchor.getBoundingClientRect();
  const fits = right + card.offsetWidth + 2 * GAP <= innerWidth;
  const x = fits ? right + GAP : left - GAP - card.offsetWidth;
  const y = Math.min(top + (height - card.offsetHeight) / 2, innerHeight - card.offsetHeight - GAP);
  card.style.setProperty("--x", `${Math.max(GAP, x)}px`);
  card.style.setProperty("--y", `${Math.max(GAP, y)}px`);
}
