// This view draws the top of the page, and the notice that floats over it.

import { classes, h } from "../dom.js";
import { pause } from "../player.js";
import { recall, remember } from "../preferences.js";
import { fragment, save } from "../runs.js";
import { changed, isExercise, isSandbox, state } from "../state.js";
import { button, icon, iconButton } from "./controls.js";

export function header() {
  const { hello, tape } = state;
  const kind = { sandbox: "", cluster: "Live", recording: "Black box" }[hello?.engine ?? "sandbox"];
  return [
    h(
      "h1",
      { "aria-label": "jangada" },
      h(
        "svg",
        { viewBox: "0 0 24 24", "aria-hidden": true },
        h("path.sail", { d: "M8 17C7 11 8 6 11 2c4 3 8 8 10 13z" }),
        h("path", { d: "M3 19h18l-2 3H5z" }),
      ),
      h("span", {}, "jangada"),
    ),
    isSandbox() &&
      !isExercise() &&
      h(
        "nav",
        {},
        button("Lessons", () => show("lessons"), {
          class: classes({ suggested: state.tour === "lesson" }),
        }),
        button("Talks", () => show("talks")),
        button("Runs", () => show("runs")),
      ),
    h("p.subject", {}, kind && h("b", {}, kind), kind ? hello?.subject : tape.title),
    isExercise() && button("Save the run", save),
    iconButton("theme", "Light or dark", switchTheme),
    iconButton("help", "Help", () => show("help")),
    isSandbox() &&
      !isExercise() &&
      button([icon("share"), h("span", {}, "Share")], share, {
        class: "share",
        "aria-label": "Share",
      }),
  ];
}

/** @param {import("../state.js").Sheet} sheet */
export function show(sheet) {
  pause();
  changed({ sheet });
}

async function share() {
  pause();
  const shared = await fragment();
  if (shared) changed({ shared, sheet: "share" });
}

function switchTheme() {
  const preferred = matchMedia("(prefers-color-scheme: dark)").matches ? "dark" : "light";
  const next = (recall("theme") || preferred) === "dark" ? "light" : "dark";
  remember("theme", next === preferred ? "" : next);
  changed();
}

export function notice() {
  const { notice } = state;
  return (
    notice &&
    h(
      "div",
      { class: classes({ error: notice.error }) },
      h("p", {}, notice.text),
      iconButton("close", "Dismiss", () => changed({ notice: null })),
    )
  );
}
