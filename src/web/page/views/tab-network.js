// This tab sets partitions and latency, and lists the faulty links and the messages in flight.

/** @import { Frame } from "../protocol.js" */
import { h } from "../dom.js";
import { selects } from "../selection.js";
import { order } from "../session.js";
import { allows, isLive, notify } from "../state.js";
import { names } from "../words.js";
import { choices, orderButton, submits } from "./controls.js";
import { islandsOf, overseas } from "./islands.js";
import { oddities, usualLatency } from "./ring-links.js";

const MESSAGES_SHOWN = 40;
const LINES_IN_A_TALK = 5;

/** @param {Frame} frame */
function survey(frame) {
  const [usual, islands] = [usualLatency(frame), islandsOf(frame)];
  const odd = frame.links
    .map((link) => ({ ...link, fault: link.cut ? "cut" : oddities(link, usual) }))
    .filter((link) => link.fault && !overseas(islands, link));
  const travelling = frame.messages.filter(
    ({ state, sent }) => state === "flying" || state === "held" || sent === frame.now,
  );
  const parted =
    islands.length > 1 &&
    h(
      "p.row.islands",
      {},
      "Islands",
      islands.map((island) => h("b", {}, names(island))),
    );
  return { usual, odd, travelling, parted };
}

/**
 * Lists the orders in force that drop or hold messages, which no link in the ring shows.
 * @param {Frame} frame
 */
export function interceptions({ interceptions: lines }) {
  return lines.length > 0 && h("p", {}, h("b", {}, "Still in force: "), lines.join("; "));
}

/**
 * Shows the state of the network as the panel of a talk.
 * @param {Frame} frame
 */
export function traffic(frame) {
  const { odd, travelling, parted } = survey(frame);
  const faults = [...Map.groupBy(odd, ({ fault }) => fault)];
  const more = travelling.length - LINES_IN_A_TALK;
  return [
    parted,
    faults.map(([fault, links]) =>
      h(
        "p",
        {},
        h("b", {}, `${fault}: `),
        links.map(({ from, to }) => `S${from}→S${to}`).join(", "),
      ),
    ),
    !parted &&
      odd.length === 0 &&
      frame.interceptions.length === 0 &&
      h("p", {}, "All links work."),
    interceptions(frame),
    messages(travelling.slice(0, LINES_IN_A_TALK)),
    more > 0 && h("small", {}, `and ${more} more`),
  ];
}

/** @param {Frame} frame */
export function network(frame) {
  const { usual, odd, travelling, parted } = survey(frame);
  const faulty = parted || odd.length > 0 || frame.interceptions.length > 0;
  const latency = (/** @type {number} */ ms) =>
    orderButton(`${ms} ms`, `latency ${ms}ms`, { "aria-pressed": ms === usual });
  return [
    allows("partition") && partition(frame),
    choices("Latency", ...[0, 5, 15, 40].map(latency)),
    h("div.heading", {}, h("h3", {}, "Faulty links"), faulty && orderButton("Heal all", "heal")),
    parted,
    interceptions(frame),
    !faulty && h("p.quiet", {}, "None."),
    h(
      "div.row",
      {},
      odd.map(({ from, to, fault }) =>
        h("button", selects({ kind: "link", from, to }), `S${from} → S${to} ${fault}`),
      ),
    ),
    !isLive() && messages(travelling.slice(0, MESSAGES_SHOWN)),
  ];
}

/** @param {Frame["messages"]} travelling */
function messages(travelling) {
  return [
    h("h3", {}, "Messages on their way"),
    travelling.length === 0 && h("p.quiet", {}, "None at this moment."),
    h(
      "div.list",
      {},
      travelling.map(({ number, from, to, text, state }) =>
        h(
          "button",
          { key: number, ...selects({ kind: "message", number }) },
          h("b", {}, `S${from} → S${to}`),
          h("code", {}, text),
          state !== "flying" && h("small", {}, state),
        ),
      ),
    ),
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
