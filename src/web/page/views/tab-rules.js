// Figure 2, with the rule that has just fired.

/** @import { Frame } from "../protocol.js" */
import { h } from "../dom.js";
import { state } from "../state.js";
import { inline } from "../words.js";

/** @param {Frame} frame */
export function rules({ latest, headline }) {
  const rules = state.hello?.rules ?? [];
  const happening = [latest, headline].find((happening) => happening?.rule);
  const fired = rules.find(({ id }) => id === happening?.rule);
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
