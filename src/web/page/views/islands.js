// Cut links can divide a cluster into groups of servers, which the page calls islands.

/** @import { Frame, ServerId } from "../protocol.js" */

/**
 * Groups the servers into islands. No message gets from one island to another, not even by way of a
 * third server.
 * @param {Frame} frame
 * @returns {ServerId[][]} a single island if there is no partition
 */
export function islandsOf({ servers, links }) {
  const cuts = new Set(links.filter(({ cut }) => cut).map(({ from, to }) => `${from} ${to}`));
  const left = new Set(servers.map(({ id }) => id));
  const islands = [];
  for (const first of left) {
    const island = new Set([first]);
    for (const a of island) {
      left.delete(a);
      for (const b of left) if (!cuts.has(`${a} ${b}`) || !cuts.has(`${b} ${a}`)) island.add(b);
    }
    islands.push([...island].sort((a, b) => a - b));
  }
  return islands;
}

/**
 * @param {ServerId[][]} islands
 * @param {{ from: ServerId, to: ServerId }} way
 */
export function overseas(islands, { from, to }) {
  return !islands.some((island) => island.includes(from) && island.includes(to));
}
