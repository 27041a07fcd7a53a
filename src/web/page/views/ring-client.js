// This view draws the client in a corner of the picture, with its latest call, the server that it
// waits for, and the outcome.

/** @import { Call, Frame } from "../protocol.js" */
/** @import { Layout } from "./geometry.js" */
/** @import { Room } from "./labels.js" */
import { h } from "../dom.js";
import { selects } from "../selection.js";
import { isExercise, isSandbox, state } from "../state.js";
import { pressable } from "./controls.js";
import { RADIUS, segment } from "./geometry.js";

/** @type {Record<Call["outcome"], string>} */
export const OUTCOMES = {
  pending: "… waiting",
  done: "✓ done",
  refused: "✕ refused",
  unknown: "? unknown",
};

const HEIGHT = 48;
const DOOR = { x: 150, y: HEIGHT };
/** The width of one character in the monospaced font of the call. */
const CHARACTER = 9.7;

/**
 * @param {Frame} frame
 * @param {Layout} layout
 * @param {Room} room
 */
export function client({ calls }, layout, room) {
  const call = calls.at(-1);
  if (!isSandbox() || isExercise() || (!call && state.stop !== null)) return null;
  const line = call?.line.replace(/^& /, "") ?? "no call yet";
  const free = layout.seats.size < 3 ? layout.width : layout.width / 2 - 66;
  const width = Math.max(184, Math.min(free, 320, 21 + CHARACTER * line.length));
  const fit = Math.floor((width - 20) / CHARACTER);
  room.take({ width, height: HEIGHT }, { x: width / 2, y: HEIGHT / 2 });
  return h(
    "g.client",
    { class: call?.outcome, ...pressable(), ...selects({ kind: "client" }) },
    h("rect", { width, height: HEIGHT, rx: 12 }),
    h("text.name", { x: 10, y: 20 }, "Client"),
    call && h("text.outcome", { x: width - 10, y: 20 }, OUTCOMES[call.outcome]),
    h("text.line", { x: 10, y: 40 }, line.length > fit ? `${line.slice(0, fit - 1)}…` : line),
  );
}

/**
 * A line to each server that the client waits for.
 * @param {Frame} frame
 * @param {Layout} layout
 */
export function calling({ calls, leader }, { seats, scale }) {
  const asked = calls.filter(({ outcome }) => outcome === "pending").map((c) => c.server ?? leader);
  return [...new Set(asked)].map((id) => {
    const seat = id === null ? undefined : seats.get(id);
    if (!seat) return null;
    const part = 1 - (RADIUS * scale) / Math.hypot(seat.x - DOOR.x, seat.y - DOOR.y);
    const end = { x: DOOR.x + (seat.x - DOOR.x) * part, y: DOOR.y + (seat.y - DOOR.y) * part };
    return h("path.calling", { d: segment(DOOR, end) });
  });
}
