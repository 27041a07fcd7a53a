// This tab offers the "why?" questions that can be asked. An answer shows the causes, and how one
// thing led to the next.

/** @import { Why } from "../protocol.js" */
import { h } from "../dom.js";
import { goTo } from "../player.js";
import { state } from "../state.js";
import { askWhy, playWithoutCauses } from "../why.js";
import { seconds } from "../words.js";
import { button, choices } from "./controls.js";
import { moments } from "./tab-events.js";

export function why() {
  const { why, doubts, frame } = state;
  const questions =
    doubts &&
    choices(
      doubts.at === frame?.now ? "Ask" : `At ${seconds(doubts.at)}`,
      ...doubts.questions.map(({ line }) => button(line, () => askWhy(line, doubts.at))),
    );
  const nothing =
    "Nothing is amiss. Once a leader is lost, a vote refused or an entry stuck or overwritten, ask here.";
  return [why && answer(why), questions, !why && !doubts && h("p.quiet", {}, nothing)];
}

/** @param {Why} why */
function answer({ statement, causes, chain, without, text }) {
  if (causes.length === 0 && chain.length === 0) return h("pre", {}, text);
  return [
    h("p.statement", {}, statement),
    causes.length === 0
      ? h("p.quiet", {}, withoutCause(text))
      : h(
          "div.row",
          {},
          h("span.label", {}, "Because of"),
          causes.map(({ at, line }) =>
            button([h("code", {}, line), h("time", {}, seconds(at))], () => goTo(at), {
              class: "cause",
            }),
          ),
          without &&
            button(`Play the run without ${causes.length > 1 ? "them" : "it"}`, playWithoutCauses, {
              class: "primary",
            }),
        ),
    h("h3", {}, "How it happened"),
    moments(chain),
  ];
}

/**
 * Says why no order is named. The console's answer has that in its second line.
 * @param {string} text
 */
function withoutCause(text) {
  return state.hello?.engine === "recording"
    ? "A black box records what the servers did, and not what was done to them."
    : text.split("\n")[1];
}
