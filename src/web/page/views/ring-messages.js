// Messages on their way. Requests are filled and replies hollow; votes are diamonds, entries boxes
// with their number, heartbeats dots. A lost message ends in a cross, with the reason.

/** @import { Frame, Message } from "../protocol.js" */
/** @import { Layout } from "./geometry.js" */
import { classes, h } from "../dom.js";
import { selects } from "../selection.js";
import { reducedMotion, state } from "../state.js";
import { termClass } from "../words.js";
import { lane, segment, translate } from "./geometry.js";

/** How long a message is seen to travel that takes no time, and how long a lost one stays, in ms. */
const GLIMPSE = 8;
const WRECK = 22;
/** A message sets out a little way along its link, so that it shows where it goes. */
const START = 0.1;

/**
 * @param {Frame} frame
 * @param {Layout} layout
 */
export function messages(frame, layout) {
  const reasons = new Set();
  const queues = new Map();
  return frame.messages.map((message) => {
    const way = lane(layout, message.from, message.to, 9);
    const seen = progress(message);
    if (!way || !seen) return null;
    let { part } = seen;
    if (message.due === null) {
      const place = queues.get(`${message.from} ${message.to}`) ?? 0;
      queues.set(`${message.from} ${message.to}`, place + 1);
      part = Math.max(0.05, 0.55 - 0.11 * place);
    }
    // A reason is written once: four heartbeats into one partition would hide the picture.
    const reason =
      seen.dead && !reasons.has(message.why) && reasons.add(message.why) && message.why;
    const note = message.state === "held" ? "held" : reason;
    const place = way.at(part);
    return h(
      `g.message.${termClass(message.term)}`,
      {
        key: message.number,
        class: classes({ reply: message.reply, dead: seen.dead }),
        ...selects({ kind: "message", number: message.number }),
      },
      !seen.dead && h("path.wake", { d: segment(way.at(Math.max(0, part - 0.16)), place) }),
      h(
        "g",
        { transform: translate(place) },
        h("circle.reach", { r: 18 }),
        seen.dead ? h("path.cross", { d: "M-7-7L7 7M7-7L-7 7" }) : glyph(message),
        note && h("text.note", { key: "note", y: 26 }, note),
      ),
    );
  });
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
    !reply && !vote && !heartbeat && h("text.count", { y: 5 }, entries || kind.charAt(0)),
  ];
}
