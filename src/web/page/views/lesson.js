// The panel of a lesson: its text, the question or goal, hints, the verdict, and handing in.

/** @import { Attempt, Frame, Lesson } from "../protocol.js" */
import { classes, h } from "../dom.js";
import { carryOut, replay, tell } from "../lessons.js";
import { open, openFresh, save } from "../runs.js";
import { lesson, state } from "../state.js";
import { inline, prose } from "../words.js";
import { button, icon, iconButton } from "./controls.js";

export const KINDS = { predict: "Predict", make: "Make it happen", break: "Break the bug" };

/** @param {Frame} frame */
export function lessonPanel({ lesson: attempt }) {
  const current = lesson();
  if (!attempt || !current) return null;
  const lessons = state.hello?.lessons ?? [];
  const number = lessons.indexOf(current) + 1;
  const { kind, hints, solution } = current;
  return h(
    "div.stack",
    { key: current.name },
    h(
      "div.heading",
      {},
      h("p.eyebrow", {}, `Lesson ${number} · ${KINDS[kind]} · §${current.section}`),
      iconButton("close", "Leave the lesson", () => openFresh()),
    ),
    h("h2", {}, current.title),
    prose(current.text),
    kind === "predict" ? prediction(current) : goal(current, attempt),
    h("div", { role: "status" }, verdict(current, attempt, lessons[number])),
    hints
      .slice(0, attempt.hintsShown)
      .map((hint, i) => h("p.hint", {}, h("b", {}, `Hint ${i + 1}. `), inline(hint))),
    h(
      "details",
      {},
      h("summary", {}, "Solution"),
      h("pre", {}, solution.join("\n")),
      button("Carry it out", () => carryOut(solution)),
    ),
    h(
      "div.row.actions",
      { key: "buttons" },
      kind !== "predict" &&
        button("Check", () => tell("check"), { class: !attempt.verdict?.passed && "primary" }),
      button("Hint", () => tell("hint"), { disabled: attempt.hintsShown >= hints.length }),
      button("Start again", () => tell("again")),
      button("Hand in", save, { title: "Saves your attempt as a file" }),
    ),
  );
}

/**
 * @param {Lesson} lesson
 */
function prediction({ choices }) {
  return h(
    "div.answers",
    { key: "answers", role: "group", "aria-label": "Your prediction" },
    choices.map((choice, i) => {
      const letter = String.fromCharCode("a".charCodeAt(0) + i);
      const line = `predict ${letter}`;
      return button([h("b", {}, letter), h("span", {}, inline(choice))], () => tell(line), {
        "aria-pressed": state.predicted === line,
      });
    }),
  );
}

/**
 * @param {Lesson} lesson
 * @param {Attempt} attempt
 */
function goal({ goal, allowed }, { verdict }) {
  const lines = goal.map((line, i) => {
    const judged = verdict?.goals[i];
    return h(
      "li",
      { class: classes({ met: judged && !judged.unmet, unmet: judged?.unmet }) },
      judged ? icon(judged.unmet ? "close" : "check") : h("i.open"),
      h("div", {}, h("code", {}, line), judged?.unmet && h("p", {}, judged.unmet)),
    );
  });
  return h(
    "div.goal",
    { key: "goal" },
    h("h3", {}, "Goal"),
    h("ul", {}, lines),
    h("p.quiet", {}, `With: ${allowed.join(", ")}. Time stands still until you play or step.`),
  );
}

/**
 * @param {Lesson} lesson
 * @param {Attempt} attempt
 * @param {Lesson | undefined} next
 */
function verdict({ kind, moral }, { verdict }, next) {
  const { predicted, mended } = state;
  const watch = (predicted || mended) && button("Watch it happen", replay);
  const onward =
    next && button("Next lesson", () => open({ lesson: next.name }), { class: "primary" });
  if (mended && !state.frame?.lamps.some(({ violation }) => violation)) {
    return h(
      "div.verdict.passed",
      {},
      h("h3", {}, icon("check"), "On the right code, every property holds"),
      prose(moral),
      h("div.row", {}, watch, onward),
    );
  }
  if (!verdict) return null;
  if (!verdict.passed) {
    const text = kind === "predict" ? "That is not what happens." : "Not yet.";
    return h("div.verdict", {}, h("h3", {}, icon("close"), text), watch && h("div.row", {}, watch));
  }
  return h(
    "div.verdict.passed",
    {},
    h("h3", {}, icon("check"), "Solved"),
    prose(moral),
    h(
      "div.row",
      {},
      watch,
      kind === "break" && button("Same moves, right code", () => tell("mend")),
      onward,
    ),
  );
}
