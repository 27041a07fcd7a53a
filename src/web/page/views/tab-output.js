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
  const lines = steps(printed)
    .filter(({ server }) => chosen === null || server === chosen)
    .reverse();
  return [
    mistake && report(mistake.text),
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

/**
 * Joins the lines that a server has printed at one moment, so that they keep their order.
 * @param {Frame["printed"]} printed
 */
function steps(printed) {
  /** @type {Frame["printed"]} */
  const all = [];
  for (const line of printed) {
    const last = all.at(-1);
    if (last?.at === line.at && last.server === line.server) last.text += `\n${line.text}`;
    else all.push({ ...line });
  }
  return all;
}

/**
 * Shows the sentences of a mistake, and folds away the table of its step.
 * @param {string} text
 */
function report(text) {
  const [sentences, ...table] = text.split("\n\n");
  return h(
    "div.mistake",
    {},
    h("p", {}, sentences),
    table.length > 0 &&
      h("details", {}, h("summary", {}, "The step"), h("pre", { tabindex: 0 }, table.join("\n\n"))),
  );
}
