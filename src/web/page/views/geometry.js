// The servers are drawn in a ring. This module has the sizes and positions that the parts of that
// picture share.

/** @import { ServerId } from "../protocol.js" */

/** @typedef {{ x: number, y: number }} Point */
/** @typedef {{ width: number, height: number }} Size */
/**
 * `scale` is the scale at which servers are drawn. Each island lists its servers clockwise.
 * @typedef {Size & { centre: Point, seats: Map<ServerId, Point>, scale: number, islands: ServerId[][] }} Layout
 */

/** The radius of a server with its timer, at full scale. */
export const RADIUS = 54;
/** The distance from a server to the shore of its island. */
export const BEACH = 8;

/**
 * The way from the edge of one server to that of another, `aside` to the right of the straight one.
 * @param {Layout} layout
 * @param {ServerId} from
 * @param {ServerId} to
 * @param {number} [aside]
 */
export function lane({ seats, scale }, from, to, aside = 0) {
  const [start, end] = [seats.get(from), seats.get(to)];
  if (!start || !end || from === to) return null;
  const length = Math.hypot(end.x - start.x, end.y - start.y);
  const [dx, dy] = [(end.x - start.x) / length, (end.y - start.y) / length];
  const edge = (RADIUS + 4) * scale;
  /**
   * @param {number} part from 0 at the sender to 1 at the receiver
   * @returns {Point}
   */
  const at = (part) => {
    const way = edge + part * (length - 2 * edge);
    return { x: start.x + dx * way - dy * aside, y: start.y + dy * way + dx * aside };
  };
  return { at, degrees: (Math.atan2(dy, dx) * 180) / Math.PI };
}

/**
 * @param {Point} from
 * @param {Point} to
 */
export function segment(from, to) {
  return `M${from.x.toFixed(1)} ${from.y.toFixed(1)}L${to.x.toFixed(1)} ${to.y.toFixed(1)}`;
}

/** @param {Point} point */
export function translate({ x, y }) {
  return `translate(${x.toFixed(1)} ${y.toFixed(1)})`;
}
