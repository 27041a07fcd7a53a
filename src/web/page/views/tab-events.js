// This tab lists what has happened, newest first. Each line leads to its moment.

/** @import { Frame, Time } from "../protocol.js" */
import { h } from "../dom.js";
import { goTo } from "../player.js";
import { isLive, state } from "../state.js";
import { inline, seconds } from "../words.js";
import { button } from "./controls.js";
import { termsSoFar } from "./terms.js";

const EVENTS_SHOWN = 100;

/** @param {Frame} frame */
export function events(frame, most = EVENTS_SHOWN) {
  const { headline, now } = frame;
  const { story, tape } = state;
  // Events in time that was skipped, and not played, are known only from the tape.
  const told = new Set(story.map(({ at }) => at));
  const elections = termsSoFar(frame).flatMap(({ term, leader, elected }) =>
    elected === null ? [] : { at: elected, text: `S${leader} leads term ${term}.` },
  );
  // In a talk, a mark of this very instant may still lie ahead.
  const marks = tape.marks.filter(({ at }) => at < now || state.stop === null);
  const skipped = new Map(
    [...elections, ...marks, ...(headline ? [headline] : [])]
      .filter(({ at }) => at <= now && !told.has(at))
      .map((event) => [event.at, event]),
  );
  const all = [...story, ...skipped.values()].sort((a, b) => a.at - b.at);
  if (all.length === 0) return h("p.quiet", {}, "Nothing has happened yet.");
  return moments(all.slice(-most).reverse());
}

/** @param {{ at: Time, text: string }[]} list */
export function moments(list) {
  return h(
    "div.list",
    {},
    list.map(({ at, text }) =>
      button([h("time", {}, seconds(at)), h("span", {}, inline(text))], () => goTo(at), {
        disabled: isLive(),
      }),
    ),
  );
}
