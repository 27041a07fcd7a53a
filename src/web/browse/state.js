// Holds what all views share, and lets any module ask for a new picture or for new data.

/** @import { Child } from "../page/dom.js" */
/** @import { Overview, Role } from "./protocol.js" */

export const state = {
  /** @type {Overview | undefined} */
  overview: undefined,
  /** @type {() => Child} Describes the view that was loaded last. */
  view: () => null,
  /** Why the view may be out of date. */
  trouble: "",
};

export const events = new EventTarget();

export function redraw() {
  events.dispatchEvent(new Event("redraw"));
}

const PROGRESS_MS = 200;
let progressTimer = 0;

/** Redraws a little later, so that work of many quick steps does not wait for a picture of each. */
export function showProgress() {
  progressTimer ||= setTimeout(() => {
    progressTimer = 0;
    redraw();
  }, PROGRESS_MS);
}

export function refresh() {
  events.dispatchEvent(new Event("refresh"));
}

/** @param {Role} role */
export function may(role) {
  return state.overview?.roles.includes(role) ?? false;
}
