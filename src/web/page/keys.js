// This module handles the keyboard shortcuts. They work everywhere, unless a control has its own
// use for a key.

import { byId } from "./dom.js";
import { nextPanel } from "./panel.js";
import { step, toggle } from "./player.js";
import { deselect } from "./selection.js";
import { changed, isLive, state } from "./state.js";
import { endTalk, turn } from "./talk.js";

/**
 * The shortcuts and their meanings, as the help lists them.
 * @type {[string, string][]}
 */
export const KEYS = [
  ["Space", "play or pause"],
  ["← →", "one message back or on; in a talk, one stop"],
  ["Shift ← →", "one event back or on"],
  ["P", "in a talk, the next panel"],
  ["Tab, Enter", "choose a server, an entry or a button"],
  ["/", "type a line at the prompt"],
  ["Esc", "close a card, or end a talk"],
  ["?", "this help"],
];

/** @type {Record<string, 1 | -1>} */
const DIRECTIONS = { ArrowLeft: -1, ArrowRight: 1 };
/**
 * Presenters' remote controls send the page keys.
 * @type {Record<string, 1 | -1>}
 */
const TURNS = { ...DIRECTIONS, PageUp: -1, PageDown: 1, " ": 1 };

/** @param {KeyboardEvent} event */
export function onKey(event) {
  if (event.defaultPrevented || event.ctrlKey || event.metaKey || event.altKey) return;
  const action = state.sheet || !state.frame ? undefined : meaning(event);
  if (!action) return;
  event.preventDefault();
  action();
}

/**
 * @param {KeyboardEvent} event
 * @returns {(() => unknown) | undefined}
 */
function meaning({ key, shiftKey, target }) {
  const within = (/** @type {string} */ selector) =>
    target instanceof Element && target.closest(selector);
  if (key === "Escape") return escape;
  // After choosing a panel, a presenter goes on with the same keys as before.
  const turning = within("#caption select") && key !== " " && key in TURNS;
  if (!turning && within("input:not([type=range]), textarea, select")) return;
  if (key === " " && within("button, summary, [role=button]")) return;
  if (key === "?") return () => changed({ sheet: "help" });
  const [page, direction] = [TURNS[key], DIRECTIONS[key]];
  if (state.stop !== null && key.toLowerCase() === "p") return nextPanel;
  if (state.stop !== null) return page && (() => turn(page));
  if (key === "/") return () => byId("line").focus();
  if (isLive()) return;
  if (key === " ") return toggle;
  if (!direction || within("input, #card, .scrolls")) return;
  return () => step(shiftKey ? "event" : "message", direction < 0);
}

function escape() {
  if (state.selection) deselect();
  else if (state.notice) changed({ notice: null });
  else if (state.stop !== null) endTalk();
  else changed({ transcriptOpen: false });
}
