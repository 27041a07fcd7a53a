// This view draws the links between the servers. A cut link is dotted, a one-way link is an arrow,
// and other faults get a label. Links between islands show only under the pointer.

/** @import { Frame, Link, ServerId } from "../protocol.js" */
/** @import { Layout } from "./geometry.js" */
/** @import { Room } from "./labels.js" */
import { classes, h } from "../dom.js";
import { selects } from "../selection.js";
import { lane, segment, translate } from "./geometry.js";
import { overseas } from "./islands.js";
import { measure } from "./labels.js";

/** With more cuts than this, the links that still work tell more than a mark on each cut. */
const CUTS_MARKED = 4;
/** Where on its link a label may be. */
const PARTS = [0.5, 0.35, 0.65, 0.2, 0.8];

/**
 * @param {Frame} frame
 * @param {ServerId} from
 * @param {ServerId} to
 * @returns {Link}
 */
export function linkOf(frame, from, to) {
  const perfect = { cut: false, latency: 0, jitter: 0, loss: 0, duplicate: 0, reorder: 0 };
  const link = frame.links.find((link) => link.from === from && link.to === to);
  return link ?? { from, to, ...perfect };
}

/**
 * The latency that most links have.
 * @param {Frame} frame
 */
export function usualLatency({ links, servers }) {
  const latencies = links.map((link) => Math.round(link.latency)).sort((a, b) => b - a);
  return latencies[Math.floor((servers.length * (servers.length - 1)) / 2)] ?? 0;
}

/**
 * What is unusual about a link, other than a cut.
 * @param {Link} link
 * @param {number} usual latency
 */
export function oddities({ latency, loss, duplicate, reorder }, usual) {
  const rates = Object.entries({ lost: loss, twice: duplicate, reordered: reorder });
  return [
    ...(Math.abs(latency - usual) < 1 ? [] : [`${Math.round(latency * 10) / 10} ms`]),
    ...rates
      .filter(([, rate]) => rate > 0)
      .map(([what, rate]) => `${Math.round(rate * 100)}% ${what}`),
  ].join(", ");
}

/**
 * @param {Frame} frame
 * @param {Layout} layout
 * @param {Room} room
 */
export function links(frame, layout, room) {
  const ids = frame.servers.map(({ id }) => id);
  const usual = usualLatency(frame);
  const pairs = ids.flatMap((a, i) => ids.slice(i + 1).map((b) => linkOf(frame, a, b)));
  const back = (/** @type {Link} */ { from, to }) => linkOf(frame, to, from);
  const abroad = pairs.filter((link) => overseas(layout.islands, link));
  const inland = pairs.filter((link) => !abroad.includes(link));
  const cuts = inland.filter((link) => link.cut || back(link).cut).length;
  const latency = `links: ${usual} ms`;
  const size = measure(latency);
  const [left, right] = [size.width / 2 + 8, layout.width - size.width / 2 - 8];
  const corners = [16, layout.height - 16].flatMap((y) => [right, left].map((x) => ({ x, y })));
  const corner = usual > 0 && room.find(size, corners);
  const setting = { usual, marked: cuts <= CUTS_MARKED, layout, room };
  return h(
    "g",
    { class: cuts > 0 && "damaged" },
    [...abroad, ...inland].map((link) => pair(link, back(link), setting)),
    corner && h("text.latency", { transform: translate(corner), y: 5 }, latency),
  );
}

/**
 * @param {Link} there
 * @param {Link} back
 * @param {{ usual: number, marked: boolean, layout: Layout, room: Room }} setting
 */
function pair(there, back, { usual, marked, layout, room }) {
  const { from, to } = there;
  const way = lane(layout, from, to);
  if (!way) return null;
  const d = segment(way.at(0), way.at(1));
  const [out, home] = [oddities(there, usual), oddities(back, usual)];
  const both = there.cut && back.cut;
  const oneWay = (/** @type {Link} */ link, /** @type {string} */ text) =>
    text && `S${link.from}→S${link.to} ${text}`;
  const label =
    there.cut !== back.cut
      ? marked && "one way"
      : out === home
        ? out
        : [oneWay(there, out), oneWay(back, home)].filter(Boolean).join(", ");
  const abroad = overseas(layout.islands, there);
  const half = there.cut !== back.cut;
  const tip = way.at(there.cut ? 0 : 1);
  if (half) room.take({ width: 20, height: 20 }, tip);
  const places = (half ? [28, -28, 48, -48] : [0, 24, -24]).flatMap((aside) =>
    PARTS.flatMap((part) => lane(layout, from, to, aside)?.at(part) ?? []),
  );
  const place = label && !both && room.find(measure(label), places);
  const bar = both && marked && !abroad && room.find({ width: 18, height: 18 }, PARTS.map(way.at));
  return h(
    "g.link",
    {
      key: `${from} ${to}`,
      "data-link": `${from}-${to}`,
      class: classes({ cut: there.cut || back.cut, half, overseas: abroad, odd: label && !both }),
      ...selects({ kind: "link", from, to }),
    },
    h("path.reach", { d }),
    h("path.wire", { d }),
    bar &&
      h("path.bar", {
        d: "M-5 9L-1-9M2 9L6-9",
        transform: `${translate(bar)} rotate(${way.degrees})`,
      }),
    half &&
      h("path.tip", {
        d: "M2 0l-16-7v14z",
        transform: `${translate(tip)} rotate(${way.degrees + (there.cut ? 180 : 0)})`,
      }),
    place && h("text", { transform: translate(place), y: 5 }, label),
  );
}
