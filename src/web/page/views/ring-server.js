// This view draws a server: its role is a shape and a word, its term a colour and a number, its
// timer a ring.

/** @import { Frame, Role, Server } from "../protocol.js" */
/** @import { Layout, Point, Size } from "./geometry.js" */
/** @import { Shape } from "../dom.js" */
/** @import { Room } from "./labels.js" */
import { classes, h } from "../dom.js";
import { selects } from "../selection.js";
import { state } from "../state.js";
import { standing, termClass } from "../words.js";
import { pressable } from "./controls.js";
import { BEACH, RADIUS } from "./geometry.js";
import { LINE, clearance, measure } from "./labels.js";

const DIAMOND = "M0-49Q29-29 49 0 29 29 0 49-29 29-49 0-29-29 0-49z";

/** @type {Record<Role | "down", string>} */
export const SHAPES = {
  follower: "M0-45a45 45 0 1 0 0 90 45 45 0 0 0 0-90z",
  "pre-candidate": DIAMOND,
  candidate: DIAMOND,
  leader: "M0-53L47-27V27L0 53-47 27V-27z",
  down: "M-42-37h84v74h-84z",
};

/**
 * @param {Frame} frame
 * @param {Layout} layout
 * @param {Room} room
 */
export function servers(frame, layout, room) {
  // Where room is short, the followers get the last of it.
  const plain = (/** @type {Server} */ each) => Number(standing(each) === "follower");
  const labelled = frame.servers
    .toSorted((a, b) => plain(a) - plain(b))
    .map((each) => {
      const seat = layout.seats.get(each.id) ?? layout.centre;
      const parts = [learns(each, frame) ? "learner" : standing(each), ...details(each, frame)];
      return { each, seat, parts, ...label(parts, seat, layout, room) };
    });
  const drawn = new Map(
    labelled.map(({ each, seat, parts, texts, shown }) => {
      const rest = remote(each, parts.slice(shown), seat, room);
      return [each, server(each, frame, layout, { seat, parts, texts: [...texts, ...rest] })];
    }),
  );
  return frame.servers.map((each) => drawn.get(each));
}

/**
 * A new server is a learner before it has heard so itself.
 * @param {Server} server
 * @param {Frame} frame
 */
function learns(server, frame) {
  return standing(server) === "follower" && frame.members.learners.includes(server.id);
}

/**
 * @param {Server} server
 * @param {Frame} frame
 * @param {Layout} layout
 * @param {{ seat: Point, parts: string[], texts: Shape[] }} label
 */
function server(server, frame, { scale }, { seat, parts, texts }) {
  const { id, term } = server;
  const role = server.role ?? "down";
  const [[word, ...more], [first, ...others]] = [parts, texts];
  const { selection } = state;
  const looks = classes({
    stale: server.stale,
    paused: server.condition === "paused",
    outside:
      server.membership === "none" || server.membership === "learner" || learns(server, frame),
    selected: selection?.kind === "server" && selection.id === id,
  });
  return h(
    `g.server.${role}.${termClass(term)}`,
    {
      key: id,
      class: looks,
      "--x": `${seat.x.toFixed(1)}px`,
      "--y": `${seat.y.toFixed(1)}px`,
      ...pressable([`S${id}`, word, `term ${term}`, ...more].join(", ")),
      ...selects({ kind: "server", id }),
    },
    h(
      "g",
      { transform: `scale(${scale})` },
      h("circle.halo", { r: RADIUS + 6 }),
      timer(server),
      h("path.shape", { key: "shape", d: SHAPES[role] }),
    ),
    h("text.name", { y: -4, "font-size": 27 * scale }, `S${id}`),
    [first, h("text.term", { y: 7 + 10 * scale }, `term ${term}`), ...others].map((it) => [
      " ",
      it,
    ]),
  );
}

/**
 * A word and its details beside a server, or as many of them as there is room for.
 * @param {string[]} parts
 * @param {Point} seat
 * @param {Layout} layout
 * @param {Room} room
 * @returns {{ texts: Shape[], shown: number }}
 */
function label(parts, seat, layout, room) {
  const [word, detail] = [parts[0], parts.slice(1).join(" · ")];
  if (!word) return { texts: [], shown: 0 };
  const width = Math.max(measure(word, 600).width, measure(detail).width);
  const size = { width, height: detail ? 2 * LINE : LINE };
  const place = room.find(size, around(seat, size, layout));
  if (!place) return label(parts.slice(0, -1), seat, layout, room);
  const [x, y] = [place.x - seat.x, place.y - seat.y - size.height / 2 + 15];
  const texts = [h("text.word", { x, y }, word), h("text.detail", { x, y: y + LINE }, detail)];
  return { texts, shown: parts.length };
}

/**
 * What has no room beside its server takes the nearest free place, and names the server.
 * @param {Server} server
 * @param {string[]} parts
 * @param {Point} seat
 * @param {Room} room
 */
function remote({ id }, parts, seat, room) {
  const text = `S${id}: ${parts.join(" · ")}`;
  const place = parts.length > 0 && room.findNearest(measure(text), seat);
  if (!place) return [];
  return [h("text.detail", { x: place.x - seat.x, y: place.y - seat.y - LINE / 2 + 15 }, text)];
}

/**
 * The places for a label that leave no doubt whose it is, those outside the ring first.
 * @param {Point} seat
 * @param {Size} size
 * @param {Layout} layout
 */
function around(seat, { width, height }, { centre, scale, islands, seats }) {
  const reach = RADIUS * scale + 3 + (islands.length > 1 ? BEACH : 0);
  const out = seat.x < centre.x - 1 ? -1 : 1;
  const down = seat.y < centre.y - 1 && seats.size > 1 ? -1 : 1;
  const others = [...seats.values()].filter((other) => other !== seat);
  return [0, 15, 30, 50, 90, 130, 160, 180, -20, -90, -120, -60, -150]
    .map((degrees) => {
      const [sin, cos] = [Math.sin((degrees * Math.PI) / 180), Math.cos((degrees * Math.PI) / 180)];
      const side = (/** @type {number} */ part) => Math.max(-1, Math.min(1, 1.8 * part)) / 2;
      return {
        x: seat.x + out * (reach * sin + width * side(sin)),
        y: seat.y + down * (reach * cos + height * side(2 * cos)),
      };
    })
    .filter((place) =>
      others.every((other) => clearance(other, place, { width, height }) > reach + 6),
    );
}

/** @param {Server} server */
function timer({ timer, condition }) {
  if (timer?.kind !== "election" || condition !== "running") return null;
  const left = Math.max(0, Math.min(1, (timer.due - state.clock) / timer.longest));
  return h(
    "g",
    { transform: "rotate(-90)" },
    h("circle.track", { r: RADIUS - 2 }),
    h("circle.timer", { r: RADIUS - 2, pathLength: 1, "stroke-dasharray": `${left.toFixed(3)} 1` }),
  );
}

/**
 * @param {Server} server
 * @param {Frame} frame
 */
function details(server, frame) {
  const { votes, votedFor, membership, speed, latency, notes } = server;
  // In a large cluster, the votes of an election that is over would crowd the picture.
  const old = frame.servers.length > 5 && (server.follows !== null || server.role === null);
  const vote = votes
    ? `${votes.granted.length} of ${frame.members.voters.length} votes`
    : votedFor !== null && server.role !== "leader" && !old && `voted S${votedFor}`;
  const changing = (membership === "joining" || membership === "leaving") && membership;
  const slowed = latency > 0 && (speed === "fast" ? `+${latency} ms` : `${speed} speed`);
  return [changing, slowed, notes.length > 0 && !changing && "faulty", vote].filter(
    (part) => part !== false,
  );
}
