// This tab shows the rules in figure 2 of the Raft paper, and marks the one that has just fired.

/** @import { Frame } from "../protocol.js" */
import { h } from "../dom.js";
import { state } from "../state.js";
import { inline } from "../words.js";

/** @param {Frame} frame */
function firing({ latest, headline }) {
  // A talk is about what is notable, and not about the last heartbeat.
  const candidates = state.stop === null ? [latest, headline] : [headline, latest];
  const happening = candidates.find((happening) => happening?.rule);
  return { happening, fired: state.hello?.rules.find(({ id }) => id === happening?.rule) };
}

/** @param {Frame} frame */
export function firedRule(frame) {
  const { happening, fired } = firing(frame);
  if (!fired) return h("p.quiet", {}, "No rule has fired yet.");
  return [
    h("h3", {}, `${fired.box} · §${fired.section}`),
    h("p.rule", {}, inline(fired.text)),
    h("p.quiet", {}, happening?.text),
  ];
}

/** @param {Frame} frame */
export function rules(frame) {
  const rules = state.hello?.rules ?? [];
  const { happening, fired } = firing(frame);
  const boxes = [...Map.groupBy(rules, ({ box }) => box)];
  return [
    h(
      "div.fired",
      {},
      h(
        "p",
        {},
        fired ? [h("b", {}, `${fired.box}: `), inline(fired.text)] : "No rule has fired yet.",
      ),
      h("p.quiet", {}, happening?.text),
    ),
    h(
      "div.figure",
      {},
      boxes.map(([box, rules]) =>
        h(
          "div",
          {},
          h("h3", {}, box),
          h(
            "ul",
            {},
            rules.map((rule) =>
              h(
                "li",
                { "aria-current": rule === fired },
                inline(rule.text),
                h("small", {}, ` §${rule.section}`),
              ),
            ),
          ),
        ),
      ),
    ),
  ];
}
