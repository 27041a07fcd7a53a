// What has happened, newest first. Each line leads to its moment.

/** @import { Frame, Time } from "../protocol.js" */
import { h } from "../dom.js";
import { goTo } from "../player.js";
import { isLive, state } from "../state.js";
import { seconds } from "../words.js";
import { button } from "./controls.js";

const EVENTS_SHOWN = 100;

/** @param {Frame} frame */
export function events({ headline, now }) {
  const { story, tape } = state;
  // Of time that was skipped and not played, only the tape tells.
  const told = new Set(story.map(({ at }) => at));
  const elections = tape.terms.flatMap(({ term, leader, elected }) =>
    elected === null ? [] : { at: elected, text: `S${leader} leads term ${term}.` },
  );
  const skipped = new Map(
    [...elections, ...tape.marks, ...(headline ? [headline] : [])]
      .filter(({ at }) => at <= now && !told.has(at))
      .map((event) => [event.at, event]),
  );
  const all = [...story, ...skipped.values()].sort((a, b) => a.at - b.at);
  if (all.length === 0) return h("p.quiet", {}, "Nothing has happened yet.");
  return moments(all.slice(-EVENTS_SHOWN).reverse());
}

/** @param {{ at: Time, text: string }[]} list */
export function moments(list) {
  return h(
    "div.list",
    {},
    list.map(({ at, text }) =>
      button([h("time", {}, seconds(at)), h("span", {}, text)], () => goTo(at), {
        disabled: isLive(),
      }),
    ),
  );
}
