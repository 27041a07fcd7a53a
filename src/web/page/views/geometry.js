// Where things are in the picture of the ring.

/** @import { Server, ServerId } from "../protocol.js" */

/** @typedef {{ x: number, y: number }} Point */
/** @typedef {{ seats: Map<ServerId, Point>, scale: number }} Layout */

export const WIDTH = 640;
export const HEIGHT = 580;
/** Of a server with its timer, at full scale. */
export const RADIUS = 54;
export const CENTRE = { x: WIDTH / 2, y: 302 };
const RING = 200;

/**
 * @param {Server[]} servers
 * @returns {Layout}
 */
export function layOut(servers) {
  const count = servers.length;
  // With an even number, one sits at the very bottom, and needs room for its label.
  const height = count % 2 === 0 ? 0.92 * RING : RING;
  const seats = servers.map((server, seat) => {
    const angle = (2 * Math.PI * seat) / count;
    const [across, up] = count === 1 ? [0, 0] : [1.12 * RING, height];
    const point = { x: CENTRE.x + across * Math.sin(angle), y: CENTRE.y - up * Math.cos(angle) };
    return /** @type {const} */ ([server.id, point]);
  });
  return { seats: new Map(seats), scale: Math.min(1, 6.2 / count) };
}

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
