// This tab shows the mistake of a student's program, and what the program has printed, newest first.

/** @import { Frame } from "../protocol.js" */
import { h } from "../dom.js";
import { goTo } from "../player.js";
import { state } from "../state.js";
import { seconds } from "../words.js";
import { button } from "./controls.js";

/** @param {Frame} frame */
export function output({ printed, lamps }) {
  const mistake = lamps.find(({ id }) => id === "other")?.violation;
  const chosen = state.selection?.kind === "server" ? state.selection.id : null;
  const lines = printed.filter(({ server }) => chosen === null || server === chosen).reverse();
  return [
    mistake && h("p.mistake", {}, mistake.text),
    lines.length === 0 && h("p.quiet", {}, "What your program prints appears here."),
    h(
      "div.list.printed",
      {},
      lines.map(({ at, server, text }) =>
        button([h("time", {}, seconds(at)), h("b", {}, `S${server}`), h("samp", {}, text)], () =>
          goTo(at),
        ),
      ),
    ),
  ];
}
