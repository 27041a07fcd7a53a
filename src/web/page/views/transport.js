// This view has the buttons to play, pause and step, the clock, and the choice of its speed.

/** @import { Frame } from "../protocol.js" */
import { classes, h } from "../dom.js";
import { step, toggle } from "../player.js";
import { changed, state } from "../state.js";
import { seconds } from "../words.js";
import { iconButton } from "./controls.js";

const SLOWDOWNS = [100, 30, 10, 3, 1];

/** @param {Frame} frame */
export function transport(frame) {
  const { playing, tape } = state;
  // In a lesson, an order does nothing that one can see until time passes.
  const last = tape.orders.at(-1);
  const awaited =
    frame.lesson && !frame.lesson.verdict && !playing && last?.typed && last.at === frame.now;
  /** @param {{ target: HTMLSelectElement }} event */
  const onchange = ({ target }) => changed({ pace: 1 / Number(target.value) });
  return [
    h(
      "div.row",
      {},
      iconButton("farBack", "Back to the last event", () => step("event", true)),
      iconButton("back", "Back by one message", () => step("message", true)),
      iconButton(playing ? "pause" : "play", playing ? "Pause" : "Play", toggle, {
        class: classes({ round: true, play: true, suggested: awaited }),
      }),
      iconButton("on", "On by one message", () => step("message")),
      iconButton("farOn", "On to the next event", () => step("event")),
    ),
    h(
      "div.clock",
      {},
      h("time", {}, seconds(frame.now)),
      h(
        "select",
        { "aria-label": "Pace", value: Math.round(1 / state.pace), onchange },
        SLOWDOWNS.map((by) => h("option", { value: by }, by === 1 ? "real time" : `${by}× slower`)),
      ),
    ),
  ];
}
