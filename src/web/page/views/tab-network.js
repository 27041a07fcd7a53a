// Partitions and latency, the links that are not in order, and the messages on their way.

/** @import { Frame } from "../protocol.js" */
import { h } from "../dom.js";
import { selects } from "../selection.js";
import { order } from "../session.js";
import { allows, isLive, notify } from "../state.js";
import { choices, orderButton, submits } from "./controls.js";
import { oddities, usualLatency } from "./ring-links.js";

const MESSAGES_SHOWN = 40;

/** @param {Frame} frame */
export function network(frame) {
  const usual = usualLatency(frame);
  const odd = frame.links.filter((link) => link.cut || oddities(link, usual));
  const travelling = frame.messages.filter(
    ({ state, sent }) => state === "flying" || state === "held" || sent === frame.now,
  );
  const latency = (/** @type {number} */ ms) =>
    orderButton(`${ms} ms`, `latency ${ms}ms`, { "aria-pressed": ms === usual });
  return [
    allows("partition") && partition(frame),
    choices("Latency", ...[0, 5, 15, 40].map(latency)),
    h(
      "div.heading",
      {},
      h("h3", {}, "Faulty links"),
      odd.length > 0 && orderButton("Heal all", "heal"),
    ),
    odd.length === 0
      ? h("p.quiet", {}, "None.")
      : h(
          "div.row",
          {},
          odd.map((link) => {
            const { from, to } = link;
            const fault = link.cut ? "cut" : oddities(link, usual);
            return h("button", selects({ kind: "link", from, to }), `S${from} → S${to} ${fault}`);
          }),
        ),
    !isLive() && [
      h("h3", {}, "Messages on their way"),
      travelling.length === 0 && h("p.quiet", {}, "None at this moment."),
      h(
        "div.list",
        {},
        travelling
          .slice(0, MESSAGES_SHOWN)
          .map(({ number, from, to, text, state }) =>
            h(
              "button",
              { key: number, ...selects({ kind: "message", number }) },
              h("b", {}, `S${from} → S${to}`),
              h("code", {}, text),
              state !== "flying" && h("small", {}, state),
            ),
          ),
      ),
    ],
  ];
}

/** @param {Frame} frame */
function partition({ servers }) {
  return h(
    "form",
    submits((value) =>
      value("side")
        ? order(`partition ${value("side")}`)
        : notify("Tick the servers of one side first."),
    ),
    choices(
      "One side",
      servers.map(({ id }) =>
        h(
          "label.tick",
          { key: id },
          h("input", { type: "checkbox", name: "side", value: id }),
          `S${id}`,
        ),
      ),
      h("button", {}, "Partition"),
    ),
  );
}
