// The help sheet explains the symbols of the picture, and lists the keyboard shortcuts.

/** @import { Child } from "../dom.js" */
import { h } from "../dom.js";
import { KEYS } from "../keys.js";
import { state } from "../state.js";
import { facts } from "./controls.js";
import { glyph } from "./ring-messages.js";
import { SHAPES } from "./ring-server.js";

/** @type {[keyof typeof SHAPES, string][]} */
const ROLES = [
  ["follower", "A follower. When the ring around it has drained, it starts an election."],
  ["candidate", "A candidate. It asks the others for their votes."],
  ["leader", "The leader. It alone adds entries to the log."],
  ["down", "A server that is down. It keeps only term, vote and log."],
];

/** @type {[Parameters<typeof glyph>[0], string][]} */
const MESSAGES = [
  [{ kind: "RequestVote", reply: false, ok: null, entries: 0 }, "RequestVote."],
  [
    { kind: "RequestVote", reply: true, ok: true, entries: 0 },
    "A reply is hollow: a vote granted.",
  ],
  [
    { kind: "AppendEntries", reply: false, ok: null, entries: 2 },
    "AppendEntries, with two entries.",
  ],
  [
    { kind: "AppendEntries", reply: false, ok: null, entries: 0 },
    "A heartbeat: AppendEntries with none.",
  ],
];

export function help() {
  /** @type {(tag: string, size: number, picture: Child, text: string) => Child} */
  const item = (tag, size, picture, text) => {
    const viewBox = `${-size / 2} ${-size / 2} ${size} ${size}`;
    return h("li", {}, h(`svg.${tag}.term-0`, { viewBox, "aria-hidden": true }, picture), text);
  };
  return [
    h(
      "ul.key",
      {},
      ROLES.map(([role, text]) =>
        item(`server.${role}`, 116, h("path.shape", { d: SHAPES[role] }), text),
      ),
      MESSAGES.map(([message, text]) =>
        item(message.reply ? "message.reply" : "message", 36, glyph(message), text),
      ),
    ),
    h(
      "p",
      {},
      "Servers on different islands cannot reach each other. A dotted link is cut, and an arrow works one way only. ",
      "Each term has a colour. The number in a box of the log is the term of that entry. At the prompt, ",
      h("code", {}, "help term"),
      " explains a word, and ",
      h("code", {}, "help"),
      " lists all orders.",
    ),
    h("h3", {}, "Keys"),
    facts(KEYS),
    h("p.quiet", {}, `jangada ${state.hello?.version}`),
  ];
}
