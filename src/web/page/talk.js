// In talk mode, a scenario is a presentation: each of its comments is a stop, and a key press plays
// the lines below it.

import { pause, play } from "./player.js";
import { demand } from "./session.js";
import { changed, notify, reducedMotion, state } from "./state.js";

/** No stop plays for longer than this, in real milliseconds. */
const LONGEST_STOP = 12_000;

/** @param {number} [stop] */
export async function beginTalk(stop = 0) {
  if (state.tape.captions.length === 0)
    return notify("This run has no comments to show as captions.");
  await goToStop(state.tape.captions[stop] ? stop : 0);
  document.getElementById("next-stop")?.focus();
}

export function endTalk() {
  pause();
  changed({ stop: null });
}

/** @param {1 | -1} direction */
export function turn(direction) {
  if (state.stop !== null) void goToStop(state.stop + direction, direction < 0);
}

/**
 * @param {number} stop
 * @param {boolean} [isKnown] whether it has been seen, so that only its end is shown
 */
async function goToStop(stop, isKnown = false) {
  const end = isKnown || reducedMotion.matches;
  if (!state.tape.captions[stop]) return;
  pause();
  changed({ stop, selection: null, tour: null });
  const { error } = await demand({ op: "stop", stop, end });
  const { from = 0, to = 0 } = state.tape.captions[stop] ?? {};
  if (!error && state.stop === stop && !end) {
    play(to, Math.max(state.pace, (to - from) / LONGEST_STOP));
  }
}
