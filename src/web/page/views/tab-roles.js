// The state diagram (figure 4): who is in which role, and the transition that was taken last.

/** @import { Frame, Happening, Role } from "../protocol.js" */
import { classes, h } from "../dom.js";
import { state } from "../state.js";
import { names } from "../words.js";
import { SHAPES } from "./ring-server.js";

/** @typedef {Role | "down"} Place */

/** @type {[Place, number, number][]} */
const PLACES = [
  ["down", 36, 104],
  ["follower", 170, 104],
  ["pre-candidate", 280, 48],
  ["candidate", 390, 104],
  ["leader", 560, 104],
];

/**
 * From, to, the path, the label and its place. A crash leads to `down` from every role.
 * @type {[Place | "any", Place, string, string, number, number][]}
 */
const ARROWS = [
  ["follower", "candidate", "M200 99H356", "times out", 280, 93],
  ["candidate", "follower", "M358 112H202", "yields", 280, 128],
  ["follower", "pre-candidate", "M184 79Q205 48 248 45", "", 0, 0],
  ["pre-candidate", "follower", "M250 56Q218 60 196 86", "", 0, 0],
  ["pre-candidate", "candidate", "M312 45Q355 48 376 80", "", 0, 0],
  ["candidate", "pre-candidate", "M366 88Q344 60 312 56", "", 0, 0],
  ["candidate", "candidate", "M397 77C404 36 452 54 416 90", "times out", 466, 54],
  ["candidate", "leader", "M423 104H528", "wins", 474, 97],
  ["leader", "follower", "M534 124C470 192 260 192 200 124", "steps down", 366, 193],
  ["any", "down", "M138 112H64", "crashes", 101, 128],
  ["down", "follower", "M62 99H138", "starts", 101, 93],
];

/** @param {Frame} frame */
export function roles(frame) {
  const last = [frame.latest, frame.headline, ...state.story.toReversed()].find(changesRole);
  const { from, to } = last?.transition ?? {};
  const said = last ? `; last, S${last.server} went from ${from} to ${to}` : "";
  return h(
    "svg.roles",
    { viewBox: "0 0 600 200", role: "img", "aria-label": `The roles of figure 4${said}` },
    h(
      "marker",
      {
        id: "tip",
        viewBox: "0 0 8 8",
        refX: 6,
        refY: 4,
        markerUnits: "userSpaceOnUse",
        markerWidth: 10,
        markerHeight: 10,
        orient: "auto",
      },
      h("path", { d: "M0 0L8 4 0 8z" }),
    ),
    ARROWS.map(([start, end, d, label, x, y]) =>
      h(
        "g.arrow",
        {
          class: classes({
            taken: end === to && (start === from || start === "any"),
            extra: start === "pre-candidate" || end === "pre-candidate",
          }),
        },
        h("path", { d, "marker-end": "url(#tip)" }),
        h("text", { x, y }, label),
      ),
    ),
    PLACES.map(([place, x, y]) => {
      const ids = frame.servers
        .filter(({ role }) => (role ?? "down") === place)
        .map(({ id }) => id);
      const above = place === "pre-candidate";
      return h(
        `g.place.${place}`,
        { class: classes({ empty: ids.length === 0 }), transform: `translate(${x} ${y})` },
        h("title", {}, names(ids)),
        h("path", { d: SHAPES[place], transform: "scale(.58)" }),
        h("text.count", { y: 6 }, ids.length),
        h("text", { y: above ? -32 : 45 }, place),
      );
    }),
  );
}

/** @param {Happening | null} happening */
function changesRole(happening) {
  const { from, to } = happening?.transition ?? {};
  return from !== to || to === "candidate";
}
