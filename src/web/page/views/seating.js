// This module places the servers in a ring. During a partition, the servers of each group (an
// island) move together, and leave a gap to the next group.

/** @import { ServerId } from "../protocol.js" */
/** @import { Layout, Point, Size } from "./geometry.js" */
import { BEACH, RADIUS } from "./geometry.js";

const TURN = 2 * Math.PI;
/** The room above and below the ring, for two lines of text or for the client. */
const MARGIN = 52;
/** The least room between two servers, and between two islands. */
const [ELBOW, STRAIT] = [44, 26];
/** The scales of a server that are tried. A smaller one has no room for its term. */
const SCALES = [1, 0.92, 0.85, 0.78, 0.72, 0.66];
/** The gaps between islands that are tried, in seats. */
const GAPS = [0.2, 0.4, 0.6, 0.8, 1, 1.25, 1.5];

/**
 * The layout with the largest servers that have room.
 * @param {ServerId[][]} islands
 * @param {Size} size
 * @returns {Layout}
 */
export function layOut(islands, size, [scale = 1, ...smaller] = SCALES) {
  const best = (islands.length > 1 ? GAPS : [0])
    .map((gap) => seat(bearings(islands, gap), size, scale))
    .reduce((best, next) => (slack(next) > slack(best) ? next : best));
  return slack(best) >= 0 || smaller.length === 0 ? best : layOut(islands, size, smaller);
}

/**
 * The servers of each island with their angles, clockwise from the top. Each stays as near to its
 * place in the whole ring as it can.
 * @param {ServerId[][]} islands
 * @param {number} gap
 */
function bearings(islands, gap) {
  const ids = islands.flat().sort((a, b) => a - b);
  const first = ids.length === 2 ? -TURN / 4 : 0;
  const home = (/** @type {ServerId} */ id) => first + (TURN * ids.indexOf(id)) / ids.length;
  const middle = (/** @type {ServerId[]} */ island) => mean(island.map(home));
  const step = TURN / (ids.length + gap * islands.length);
  let taken = 0;
  const placed = islands
    .toSorted((a, b) => middle(a) - middle(b))
    .map((island, i) => {
      const offset = (/** @type {ServerId} */ id) => mean([home(id) - middle(island)]);
      return island
        .toSorted((a, b) => offset(a) - offset(b))
        .map((id) => ({ id, angle: step * (taken++ + gap * i) }));
    });
  const turn = mean(placed.flat().map(({ id, angle }) => home(id) - angle));
  return placed.map((island) => island.map(({ id, angle }) => ({ id, angle: angle + turn })));
}

/**
 * The mean of directions, between half a turn back and half a turn on.
 * @param {number[]} angles
 */
function mean(angles) {
  const sum = (/** @type {(angle: number) => number} */ part) =>
    angles.reduce((sum, angle) => sum + part(angle), 1e-9);
  return Math.atan2(sum(Math.sin), sum(Math.cos));
}

/**
 * @param {{ id: ServerId, angle: number }[][]} islands
 * @param {Size} size
 * @param {number} scale
 * @returns {Layout}
 */
function seat(islands, { width, height }, scale) {
  const all = islands.flat();
  const heights = all.map(({ angle }) => Math.cos(angle));
  const [top, bottom] = [Math.max(...heights), Math.min(...heights)];
  const wide = width / 2 - RADIUS * scale - BEACH - 8;
  const high = (height - 2 * (RADIUS * scale + MARGIN)) / Math.max(1.5, top - bottom);
  const [across, up] = [Math.min(wide, Math.max(1.4 * high, 190)), Math.min(high, 1.1 * wide)];
  const centre = { x: width / 2, y: (height + up * (top + bottom)) / 2 };
  const seats = all.map(({ id, angle }) => {
    // Equal angles would crowd the servers at the narrow ends of an ellipse.
    const even = angle - (Math.sin(2 * angle) * (across - up)) / (across + up) / 2;
    const point = { x: centre.x + across * Math.sin(even), y: centre.y - up * Math.cos(even) };
    return /** @type {const} */ ([id, point]);
  });
  const ids = islands.map((island) => island.map(({ id }) => id));
  return { width, height, centre, scale, seats: new Map(seats), islands: ids };
}

/**
 * The room to spare where it is tightest.
 * @param {Layout} layout
 */
function slack({ seats, islands, scale, centre }) {
  const at = (/** @type {ServerId} */ id = 0) => seats.get(id) ?? centre;
  const rooms = [...seats].flatMap(([id, seat]) =>
    islands.flatMap((island) =>
      island.includes(id)
        ? island.filter((other) => other !== id).map((other) => distance(seat, at(other)) - ELBOW)
        : distance(seat, at(island[0]), at(island.at(-1))) - 2 * BEACH - STRAIT,
    ),
  );
  return Math.min(...rooms) - 2 * RADIUS * scale;
}

/**
 * Returns the distance from a point to the line between `a` and `b`.
 * @param {Point} point
 * @param {Point} a
 */
function distance({ x, y }, a, b = a) {
  const [dx, dy] = [b.x - a.x, b.y - a.y];
  const along = ((x - a.x) * dx + (y - a.y) * dy) / (dx * dx + dy * dy || 1);
  const part = Math.max(0, Math.min(1, along));
  return Math.hypot(a.x + part * dx - x, a.y + part * dy - y);
}
