// The client, in the corner: its latest call, whom it waits for, and what came of it.

/** @import { Call, Frame } from "../protocol.js" */
/** @import { Layout } from "./geometry.js" */
import { h } from "../dom.js";
import { selects } from "../selection.js";
import { isSandbox } from "../state.js";
import { pressable } from "./controls.js";
import { RADIUS, segment } from "./geometry.js";

/** @type {Record<Call["outcome"], string>} */
export const OUTCOMES = {
  pending: "… waiting",
  done: "✓ done",
  refused: "✕ refused",
  unknown: "? unknown",
};

const DOOR = { x: 150, y: 84 };

/**
 * @param {Frame} frame
 * @param {Layout} layout
 */
export function client({ calls, leader }, { seats, scale }) {
  if (!isSandbox()) return null;
  const call = calls.at(-1);
  const line = call?.line.replace(/^& /, "") ?? "no call yet";
  const asked = calls.filter(({ outcome }) => outcome === "pending").map((c) => c.server ?? leader);
  return [
    [...new Set(asked)].map((id) => {
      const seat = id === null ? undefined : seats.get(id);
      if (!seat) return null;
      const part = 1 - ((RADIUS + 4) * scale) / Math.hypot(seat.x - DOOR.x, seat.y - DOOR.y);
      const end = { x: DOOR.x + (seat.x - DOOR.x) * part, y: DOOR.y + (seat.y - DOOR.y) * part };
      return h("path.calling", { d: segment(DOOR, end) });
    }),
    h(
      "g.client",
      {
        class: call?.outcome,
        ...pressable(),
        ...selects({ kind: "client" }),
      },
      h("rect", { x: 4, y: 20, width: 184, height: 64, rx: 12 }),
      h("text.name", { x: 18, y: 46 }, "Client"),
      call && h("text.outcome", { x: 176, y: 46 }, OUTCOMES[call.outcome]),
      h("text.line", { x: 18, y: 70 }, line.length > 19 ? `${line.slice(0, 18)}…` : line),
    ),
  ];
}
