// Finds places in the picture for labels, so that none lies over another or over a server.

/** @import { Layout, Point, Size } from "./geometry.js" */
import { RADIUS } from "./geometry.js";

/** The size of a label's type and the height of its line, in the units of the picture. */
export const [TYPE, LINE] = [16, 19];

const ruler = document.createElement("canvas").getContext("2d");
const { fontFamily } = getComputedStyle(document.documentElement);

/**
 * The room that a line needs, in the font that this computer has.
 * @param {string} text
 * @returns {Size}
 */
export function measure(text, weight = 400) {
  if (ruler) ruler.font = `${weight} ${TYPE}px ${fontFamily}`;
  return { width: (ruler?.measureText(text).width ?? TYPE * text.length) + 6, height: LINE };
}

/**
 * The distance from a point to a box.
 * @param {Point} point
 * @param {Point} centre
 * @param {Size} size
 */
export function clearance({ x, y }, centre, { width, height }) {
  return Math.hypot(
    Math.max(0, Math.abs(centre.x - x) - width / 2),
    Math.max(0, Math.abs(centre.y - y) - height / 2),
  );
}

/** Keeps track of the free room in one picture. Who asks first is served first. */
export class Room {
  /** @type {(Point & Size)[]} */
  #taken = [];
  #layout;

  /** @param {Layout} layout */
  constructor(layout) {
    this.#layout = layout;
  }

  /**
   * Takes a place, whether it is free or not.
   * @param {Size} size
   * @param {Point} centre
   */
  take(size, centre) {
    this.#taken.push({ ...size, ...centre });
  }

  /**
   * Takes the first of these places that is free, moved into the picture if it juts out.
   * @param {Size} size
   * @param {Point[]} centres
   */
  find(size, centres) {
    /** @type {(at: number, own: number, whole: number) => number} */
    const within = (at, own, whole) => Math.max(own / 2, Math.min(whole - own / 2, at));
    const { width, height } = this.#layout;
    const place = centres
      .map(({ x, y }) => ({ x: within(x, size.width, width), y: within(y, size.height, height) }))
      .find((centre) => size.width <= width && this.#isFree(size, centre));
    if (place) this.take(size, place);
    return place;
  }

  /**
   * Takes the free place that is nearest to a point.
   * @param {Size} size
   * @param {Point} point
   */
  findNearest(size, point) {
    const steps = (/** @type {number} */ length) =>
      Array.from({ length: length / 10 }, (_, i) => 10 * i);
    const { width, height } = this.#layout;
    const centres = steps(width).flatMap((x) =>
      steps(height).map((y) => ({ x, y, away: clearance(point, { x, y }, size) })),
    );
    return this.find(
      size,
      centres.sort((a, b) => a.away - b.away),
    );
  }

  /**
   * @param {Size} size
   * @param {Point} centre
   */
  #isFree(size, centre) {
    const { seats, scale } = this.#layout;
    const apart = (/** @type {Point & Size} */ box) =>
      2 * Math.abs(box.x - centre.x) >= box.width + size.width ||
      2 * Math.abs(box.y - centre.y) >= box.height + size.height;
    return (
      [...seats.values()].every((seat) => clearance(seat, centre, size) >= RADIUS * scale) &&
      this.#taken.every(apart)
    );
  }
}
