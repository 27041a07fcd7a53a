// This view draws the messages in flight. Requests are filled and replies hollow; votes are
// diamonds, entries boxes with their number, heartbeats dots. A lost message ends in a cross, with
// the reason; one that is bound for another island fades away.

/** @import { Frame, Message } from "../protocol.js" */
/** @import { Layout, Point, Size } from "./geometry.js" */
/** @import { Room } from "./labels.js" */
import { classes, h } from "../dom.js";
import { selects } from "../selection.js";
import { reducedMotion, state } from "../state.js";
import { termClass } from "../words.js";
import { lane, segment, translate } from "./geometry.js";
import { overseas } from "./islands.js";
import { measure } from "./labels.js";
import { linkOf } from "./ring-links.js";

/** How long a message is seen to travel that takes no time, and how long a lost one stays, in ms. */
const GLIMPSE = 8;
const WRECK = 22;
/** A message sets out a little way along its link, so that it shows where it goes. */
const START = 0.1;
/** A message that was lost for this reason is not shown once its link works again. */
const CUT = "the link is cut";
/** A talk drops messages to set its scene. They fade, too, so as not to draw the eye. */
const DROPPED = "dropped by order";
const GLYPH = { width: 22, height: 20 };
/** While time stands still, a message moves this far along its link to cover nothing. */
const NUDGES = [0, 0.1, -0.1, 0.2, -0.2, 0.3, 0.45];

/**
 * @param {Frame} frame
 * @param {Layout} layout
 * @param {Room} room
 */
export function messages(frame, layout, room) {
  const queues = new Map();
  const placed = frame.messages.flatMap((message) => {
    const way = lane(layout, message.from, message.to, 9);
    const seen = progress(message);
    const staged = message.why === DROPPED && state.stop !== null;
    const sinking = staged || (message.state === "lost" && overseas(layout.islands, message));
    const healed = message.why === CUT && !linkOf(frame, message.from, message.to).cut;
    if (!way || !seen || healed || (sinking && seen.dead)) return [];
    let { part } = seen;
    if (message.due === null) {
      const place = queues.get(`${message.from} ${message.to}`) ?? 0;
      queues.set(`${message.from} ${message.to}`, place + 1);
      part = Math.max(0.05, 0.55 - 0.11 * place);
    }
    const parts = (state.playing ? [0] : NUDGES).map((by) => Math.max(0, Math.min(1, part + by)));
    const free = parts.find((part) => room.find(GLYPH, [way.at(part)]));
    return {
      message,
      way,
      sinking,
      dead: seen.dead,
      part: free ?? part,
      crowded: free === undefined,
    };
  });
  // A reason is written once: four heartbeats to a crashed server would hide the picture.
  const written = new Set();
  return placed.map(({ message, way, sinking, dead, part, crowded }) => {
    const place = way.at(part);
    const note = message.state === "held" ? "held" : dead && message.why;
    const spot = note && !written.has(note) && beside(place, measure(note), room);
    if (spot && dead) written.add(note);
    return h(
      `g.message.${termClass(message.term)}`,
      {
        key: message.number,
        class: classes({ reply: message.reply, dead, sinking, crowded }),
        ...selects({ kind: "message", number: message.number }),
      },
      !dead && h("path.wake", { d: segment(way.at(Math.max(0, part - 0.16)), place) }),
      h(
        "g",
        { transform: translate(place) },
        h("circle.reach", { r: 18 }),
        dead ? h("path.cross", { d: "M-6-6L6 6M6-6L-6 6" }) : glyph(message),
      ),
      spot && h("text.note", { transform: translate(spot), y: 5 }, note),
    );
  });
}

/**
 * @param {Point} message
 * @param {Size} note
 * @param {Room} room
 */
function beside({ x, y }, note, room) {
  const aside = note.width / 2 + 13;
  return room.find(note, [
    { x, y: y + 22 },
    { x, y: y - 22 },
    { x: x + aside, y },
    { x: x - aside, y },
  ]);
}

/**
 * How far along its link a message is shown; `null` once it is gone.
 * @param {Message} message
 */
function progress({ sent, due, state: fate }) {
  if (due === null) return { part: 0.5, dead: false };
  const age = state.clock - sent;
  const instant = due === sent;
  const duration = instant ? GLIMPSE : due - sent;
  const lost = fate === "lost";
  const goal = lost && instant ? 0.3 : lost ? 0.9 : 1;
  const still = reducedMotion.matches || (instant && !state.playing);
  if (age >= duration || (lost && still)) {
    return lost && age < duration + WRECK ? { part: goal, dead: true } : null;
  }
  return { part: still ? 0.35 : START + ((goal - START) * age) / duration, dead: false };
}

/** @param {Pick<Message, "kind" | "reply" | "ok" | "entries">} message */
export function glyph({ kind, reply, ok, entries }) {
  const vote = kind.endsWith("Vote");
  const heartbeat = kind === "AppendEntries" && entries === 0;
  const mark = reply ? (ok === false ? "M-3.5-3.5l7 7m0-7l-7 7" : vote && "M-4 0l3 3 5-6") : null;
  return [
    vote
      ? h("path.body", { d: "M0-13L13 0 0 13-13 0z" })
      : heartbeat
        ? h("circle.body", { r: ok === false ? 10 : 7 })
        : h("rect.body", { x: -12, y: -11, width: 24, height: 22, rx: 4 }),
    mark && h("path.mark", { d: mark }),
    !reply && !vote && !heartbeat && h("text.count", { y: 6 }, entries || kind.charAt(0)),
  ];
}
