// This view shows a lamp for each safety property in figure 3 of the Raft paper.

/** @import { Frame } from "../protocol.js" */
import { classes, h } from "../dom.js";
import { selects } from "../selection.js";
import { icon } from "./controls.js";

/** @param {Frame} frame */
export function lamps({ lamps }) {
  return lamps.map(({ id, name, violation }) =>
    h(
      "button.lamp",
      {
        class: classes({ violated: violation }),
        "aria-label": `${name}: ${violation ? "violated" : "holds"}`,
        ...selects({ kind: "lamp", id }),
      },
      icon(violation ? "close" : "check"),
      name,
    ),
  );
}

/**
 * Lists the five properties with what they promise. The sixth lamp is listed only if it is red.
 * @param {Frame} frame
 */
export function properties({ lamps }) {
  return lamps
    .filter(({ id, violation }) => id !== "other" || violation)
    .map(({ name, text, violation }) =>
      h(
        "div.property",
        { class: classes({ violated: violation }) },
        icon(violation ? "close" : "check"),
        h("b", {}, name, violation && " is violated"),
        h("small", {}, text),
      ),
    );
}
