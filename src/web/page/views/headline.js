// The headline says in one sentence what has just happened in the cluster.

/** @import { Frame } from "../protocol.js" */
import { classes, h } from "../dom.js";
import { isExercise, isLive, state } from "../state.js";
import { seconds } from "../words.js";

/** @param {Frame} frame */
export function headline({ headline, lamps, leader }) {
  const all = lamps.flatMap((lamp) => lamp.violation ?? []);
  // An exercise goes on after a mistake. Its last lamp has the cause of the others.
  const violation = isExercise() ? all.findLast(({ at }) => at >= (headline?.at ?? 0)) : all[0];
  // At the end of a stop, its caption says what matters, and the last event may be beside the point.
  const isTold = state.stop !== null && !state.playing && !state.tape.orders.some((it) => it.typed);
  if (isTold && !violation) return h("p", { "aria-live": "polite" }, "\u00a0");
  const shown = violation ?? headline;
  const quiet = leader === null ? "No server leads yet." : `S${leader} leads.`;
  return h(
    "p",
    { "aria-live": "polite", class: classes({ violated: violation }) },
    shown && !isLive() && h("time", {}, seconds(shown.at)),
    h(
      "span",
      {},
      shown?.text.split("\n")[0]?.replace(/^At [\d.]+ s, (.)/, (_, it) => it.toUpperCase()) ??
        quiet,
    ),
  );
}
