// This tab draws the state diagram in figure 4 of the Raft paper. It shows which server has which
// role, and the transition that was taken last.

/** @import { Frame, Role } from "../protocol.js" */
import { classes, h } from "../dom.js";
import { isExercise, state } from "../state.js";
import { names } from "../words.js";
import { SHAPES } from "./ring-server.js";
import { termsSoFar } from "./terms.js";

/** @typedef {Role | "down"} Place */

const BOX = { width: 150, height: 56 };
const NAMES_SHOWN = 5;

/**
 * The top left corner of each box.
 * @param {number} low where the lower row begins
 * @returns {[Place, number, number][]}
 */
function places(low) {
  return [
    ["pre-candidate", 125, -80],
    ["follower", 0, 0],
    ["candidate", 270, 0],
    ["down", 0, low],
    ["leader", 270, low],
  ];
}

/**
 * Lists the transitions, each with its two roles, its path, its label and the label's place. A
 * crash leads to `down` from every role.
 * @param {number} low
 * @returns {[Place | "any", Place, string, string, number, number][]}
 */
function arrows(low) {
  const [between, end] = [(BOX.height + low) / 2 + 5, low - 7];
  return [
    ["follower", "candidate", "M156 20H262", "times out", 208, 10],
    ["candidate", "follower", "M264 36H158", "yields", 212, 56],
    ["follower", "pre-candidate", "M62-6Q66-60 117-62", "", 0, 0],
    ["pre-candidate", "follower", "M119-44Q86-42 82-8", "", 0, 0],
    ["pre-candidate", "candidate", "M281-62Q322-58 324-8", "", 0, 0],
    ["candidate", "pre-candidate", "M306-6Q306-38 283-44", "", 0, 0],
    ["candidate", "candidate", "M358-6C350-40 402-40 394-8", "times out", 374, -39],
    ["candidate", "leader", `M345 62V${end}`, "wins", 376, between],
    ["leader", "follower", `M264 ${low + 16}Q200 ${low} 154 60`, "steps down", 210, low + 38],
    ["any", "down", `M78 62V${end}`, "crashes", 35, between],
    ["down", "follower", `M94 ${end}V63`, "starts", 128, between],
  ];
}

/** @param {Frame} frame */
export function largeRoles(frame) {
  return [roles(frame, 170), h("p.transition", {}, lastChange(frame)?.text)];
}

/** @param {Frame} frame */
export function roles(frame, low = 102) {
  const last = lastChange(frame);
  const { from, to } = last?.transition ?? {};
  const said = last ? `; last, S${last.server} went from ${from} to ${to}` : "";
  const preVote =
    (!isExercise() && !state.tape.orders.some(({ line }) => line === "raft paper")) ||
    [from, ...frame.servers.map(({ role }) => role)].includes("pre-candidate");
  const exists = (/** @type {unknown[]} */ row) => preVote || !row.includes("pre-candidate");
  const top = preVote ? -83 : -56;
  return h(
    "svg.roles",
    {
      viewBox: `-3 ${top} 426 ${low + BOX.height + 3 - top}`,
      role: "img",
      "aria-label": `The roles of figure 4${said}`,
    },
    ["tip", "taken-tip"].map(tip),
    arrows(low)
      .filter(exists)
      .map(([start, end, d, label, x, y]) => {
        const taken = end === to && (start === from || start === "any");
        return h(
          "g.arrow",
          { class: classes({ taken }) },
          h("path", { d, "marker-end": taken ? "url(#taken-tip)" : "url(#tip)" }),
          h("text", { x, y }, label),
        );
      }),
    places(low)
      .filter(exists)
      .map(([place, x, y]) => {
        const ids = frame.servers.flatMap(({ id, role }) => ((role ?? "down") === place ? id : []));
        const shaped = place !== "pre-candidate";
        return h(
          `g.place.${place}`,
          {
            class: classes({ empty: ids.length === 0, reached: place === to }),
            transform: `translate(${x} ${y})`,
          },
          h("rect", { ...BOX, rx: 12 }),
          shaped && h("path", { d: SHAPES[place], transform: "translate(19 18) scale(.2)" }),
          h("text.role", { x: shaped ? 80 : 75, y: 24 }, place),
          h(
            "text",
            { x: 75, y: 46 },
            ids.length > NAMES_SHOWN ? `${ids.length} servers` : names(ids),
          ),
        );
      }),
  );
}

/** @param {string} id */
function tip(id) {
  const size = { markerUnits: "userSpaceOnUse", markerWidth: 13, markerHeight: 13 };
  return h(
    "marker",
    { id, viewBox: "0 0 8 8", refX: 5, refY: 4, orient: "auto", ...size },
    h("path", { d: "M0 0L8 4 0 8z" }),
  );
}

/** @param {Frame} frame */
function lastChange(frame) {
  const seen = [frame.latest, frame.headline, ...state.story.toReversed()].find((happening) => {
    const { from, to } = happening?.transition ?? {};
    return from !== to || to === "candidate";
  });
  // The tape has the elections even for time that was skipped and not played.
  const { term, leader, elected = null } = termsSoFar(frame).at(-1) ?? {};
  if (elected === null || leader !== frame.leader || (seen && seen.at >= elected)) return seen;
  const transition = { from: "candidate", to: "leader" };
  return { server: leader, text: `S${leader} has won the election of term ${term}.`, transition };
}
