// This view draws a partition as a sea, in which each group of servers is left on an island.

/** @import { Layout } from "./geometry.js" */
import { h } from "../dom.js";
import { names } from "../words.js";
import { BEACH, RADIUS } from "./geometry.js";

/** @param {Layout} layout */
export function sea({ islands, seats, scale, width, height }) {
  if (islands.length < 2) return null;
  const breadth = 2 * (RADIUS * scale + BEACH);
  return [
    h("rect.sea", { x: -4, y: -4, width: width + 8, height: height + 8, rx: 16 }),
    islands.map((island) => {
      const corners = island.flatMap((id) => seats.get(id) ?? []);
      const d = `M${corners.map(({ x, y }) => `${x.toFixed(1)} ${y.toFixed(1)}`).join("L")}h.1z`;
      const label = `Island of ${names(island.toSorted((a, b) => a - b))}`;
      return h(
        "g.island",
        { key: label, role: "img", "aria-label": label },
        h("path.shore", { d, "stroke-width": breadth + 14 }),
        h("path.land", { d, "stroke-width": breadth }),
      );
    }),
  ];
}
