// The links between the servers. One that is cut has a gap and a bar; one that is odd says how.

/** @import { Frame, Link, ServerId } from "../protocol.js" */
/** @import { Layout } from "./geometry.js" */
import { classes, h } from "../dom.js";
import { selects } from "../selection.js";
import { CENTRE, lane, segment, translate } from "./geometry.js";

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
 */
export function links(frame, layout) {
  const ids = frame.servers.map(({ id }) => id);
  const usual = usualLatency(frame);
  const pairs = ids.flatMap((a, i) => ids.slice(i + 1).map((b) => linkOf(frame, a, b)));
  return [
    pairs.map((there) => pair(there, linkOf(frame, there.to, there.from), usual, layout)),
    usual > 0 && h("text.latency", { x: CENTRE.x, y: CENTRE.y + 6 }, `links: ${usual} ms`),
  ];
}

/**
 * @param {Link} there
 * @param {Link} back
 * @param {number} usual
 * @param {Layout} layout
 */
function pair(there, back, usual, layout) {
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
      ? oneWay(there.cut ? there : back, "cut")
      : out === home
        ? out
        : [oneWay(there, out), oneWay(back, home)].filter(Boolean).join(", ");
  return h(
    "g.link",
    {
      key: `${from} ${to}`,
      "data-link": `${from}-${to}`,
      class: classes({ cut: there.cut || back.cut, odd: label && !both }),
      ...selects({ kind: "link", from, to }),
    },
    h("path.reach", { d }),
    h("path.wire", { d }),
    both
      ? h("path.bar", {
          d: "M-5 9L-1-9M2 9L6-9",
          transform: `${translate(way.at(0.5))} rotate(${way.degrees})`,
        })
      : label && h("text", { transform: translate(way.at(0.5)), y: 5 }, label),
  );
}
