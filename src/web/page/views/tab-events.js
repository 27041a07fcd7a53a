// What has happened, newest first. Each line leads to its moment.

/** @import { Frame, Time } from "../protocol.js" */
import { h } from "../dom.js";
import { goTo } from "../player.js";
import { isLive, state } from "../state.js";
import { seconds } from "../words.js";
import { button } from "./controls.js";

/** @param {Frame} frame */
export function events({ headline }) {
  const story = state.story.length > 0 ? state.story : headline ? [headline] : [];
  if (story.length === 0) return h("p.quiet", {}, "Nothing has happened yet.");
  return moments(story.toReversed());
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
