// This view shows the caption of a talk's current stop, in large type.

/** @import { Frame } from "../protocol.js" */
import { h } from "../dom.js";
import { PANELS, choosePanel, shownPanel } from "../panel.js";
import { state } from "../state.js";
import { endTalk, turn } from "../talk.js";
import { prose } from "../words.js";
import { iconButton, orderButton } from "./controls.js";
import { interceptions } from "./tab-network.js";

/** From this many characters on, a caption is set smaller. */
const LONG = 230;

/** @param {Frame} frame */
export function caption(frame) {
  const { stop, tape } = state;
  if (stop === null) return null;
  const text = tape.captions[stop]?.text ?? "";
  const count = tape.captions.length;
  // Once the presenter has left the script, the caption no longer explains the faults that it set up.
  const faults = tape.orders.some((it) => it.typed) && interceptions(frame);
  return [
    h("div.words", { "aria-live": "polite", class: text.length > LONG && "long" }, prose(text)),
    faults && h("div.row", {}, faults, orderButton("Heal all", "heal")),
    h(
      "div.row",
      {},
      h(
        "select",
        {
          "aria-label": "Panel",
          value: shownPanel(),
          onchange: ({ target }) => choosePanel(target.value),
        },
        Object.entries(PANELS).map(([value, title]) => h("option", { value }, title)),
      ),
      iconButton("back", "Previous stop", () => turn(-1), { disabled: stop === 0 }),
      h("span.count", {}, `${stop + 1} of ${count}`),
      iconButton("on", "Next stop", () => turn(1), {
        disabled: stop + 1 === count,
        id: "next-stop",
        class: "round primary",
      }),
      iconButton("close", "End the talk", endTalk),
    ),
  ];
}
