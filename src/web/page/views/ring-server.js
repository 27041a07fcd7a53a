// A server: its role is a shape and a word, its term a colour and a number, its timer a ring.

/** @import { Frame, Role, Server } from "../protocol.js" */
/** @import { Layout } from "./geometry.js" */
import { classes, h } from "../dom.js";
import { selects } from "../selection.js";
import { state } from "../state.js";
import { standing, termClass } from "../words.js";
import { pressable } from "./controls.js";
import { CENTRE, RADIUS, translate } from "./geometry.js";

const DIAMOND = "M0-47L47 0 0 47-47 0z";

/** @type {Record<Role | "down", string>} */
export const SHAPES = {
  follower: "M0-42a42 42 0 1 0 0 84 42 42 0 0 0 0-84z",
  "pre-candidate": DIAMOND,
  candidate: DIAMOND,
  leader: "M0-46L40-23V23L0 46-40 23V-23z",
  down: "M-34-34h68v68h-68z",
};

/**
 * @param {Server} server
 * @param {Frame} frame
 * @param {Layout} layout
 */
export function server(server, frame, { seats, scale }) {
  const { id, term } = server;
  const seat = seats.get(id) ?? CENTRE;
  const role = server.role ?? "down";
  const [word, detail] = [standing(server), details(server, frame)];
  const top = seat.y < CENTRE.y - 1 ? -RADIUS - (detail ? 28 : 11) : RADIUS + 23;
  const { selection } = state;
  const looks = classes({
    stale: server.stale,
    paused: server.condition === "paused",
    outside: server.membership === "none" || server.membership === "learner",
    selected: selection?.kind === "server" && selection.id === id,
  });
  return h(
    `g.server.${role}.${termClass(term)}`,
    {
      key: id,
      class: looks,
      transform: `${translate(seat)} scale(${scale})`,
      ...pressable([`S${id}`, word, `term ${term}`, detail].filter(Boolean).join(", ")),
      ...selects({ kind: "server", id }),
    },
    h("circle.halo", { r: RADIUS + 6 }),
    timer(server),
    h("path.shape", { key: "shape", d: SHAPES[role] }),
    h("text.name", { y: 1 }, `S${id}`),
    " ",
    h("text.word", { y: top }, word),
    " ",
    h("text.term", { y: 20 }, `term ${term}`),
    " ",
    h("text.detail", { y: top + 18 }, detail),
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
  const vote = votes
    ? `${votes.granted.length} of ${frame.members.voters.length} votes`
    : votedFor !== null && server.role !== "leader" && `voted S${votedFor}`;
  const changing = (membership === "joining" || membership === "leaving") && membership;
  const slowed = latency > 0 && (speed === "fast" ? `+${latency} ms` : `${speed} speed`);
  return [vote, changing, slowed, notes.length > 0 && "faulty"].filter(Boolean).join(" · ");
}
