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

export function refresh() {
  events.dispatchEvent(new Event("refresh"));
}

/** @param {Role} role */
export function may(role) {
  return state.overview?.roles.includes(role) ?? false;
}
