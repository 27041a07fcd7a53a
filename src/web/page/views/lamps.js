// A lamp for each property of figure 3.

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
