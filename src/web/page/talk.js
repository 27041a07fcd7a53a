// The talk mode: each comment of a scenario is a stop, and a key press plays the lines below it.

/** @import { Time } from "./protocol.js" */
import { pause, play, seek } from "./player.js";
import { changed, notify, reducedMotion, state } from "./state.js";

/** No stop plays for longer than this, in milliseconds of ours. */
const LONGEST_STOP = 12_000;

export async function beginTalk() {
  if (state.tape.captions.length === 0)
    return notify("This run has no comments to show as captions.");
  await goToStop(0);
  document.getElementById("next-stop")?.focus();
}

export function endTalk() {
  pause();
  changed({ stop: null });
}

/** @param {1 | -1} direction */
export function turn(direction) {
  if (state.stop !== null) void goToStop(state.stop + direction);
}

/** @param {number} stop */
async function goToStop(stop) {
  const caption = state.tape.captions[stop];
  if (!caption) return;
  changed({ stop, selection: null, tour: null });
  const end = Math.max(caption.from, beforeOrders(caption.to));
  await seek(reducedMotion.matches ? end : caption.from);
  if (state.stop === stop && !reducedMotion.matches) {
    play(end, Math.max(state.pace, (end - caption.from) / LONGEST_STOP));
  }
}

/**
 * A stop ends as the next begins, and must not give away its orders.
 * @param {Time} end
 */
function beforeOrders(end) {
  return state.tape.orders.some(({ at, acts }) => acts && at === end) ? end - 1 : end;
}
