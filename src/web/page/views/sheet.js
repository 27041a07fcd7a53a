// Sheets are the dialogs that open over the page, for lessons, talks, runs, sharing and help.

/** @import { Child } from "../dom.js" */
/** @import { Frame, Lesson } from "../protocol.js" */
/** @import { Sheet } from "../state.js" */
import { h } from "../dom.js";
import { forget, isSolved, wasSolved } from "../lessons.js";
import { remember } from "../preferences.js";
import { open, openFile, openFresh, openLink, openTalk, save } from "../runs.js";
import { changed, notify, state } from "../state.js";
import { beginTalk } from "../talk.js";
import { button, field, fileButton, icon, iconButton, submits } from "./controls.js";
import { about } from "./lesson.js";
import { help } from "./sheet-help.js";
import { share } from "./sheet-share.js";

/** @type {Record<Sheet, [string, (frame: Frame) => Child]>} */
const SHEETS = {
  lessons: ["Lessons", lessons],
  talks: ["Talks", talks],
  runs: ["Runs", runs],
  share: ["Share this moment", share],
  help: ["How to read the page", help],
};

/** @param {Frame} frame */
export function sheet(frame) {
  if (!state.sheet) return null;
  const [title, view] = SHEETS[state.sheet];
  const close = iconButton("close", "Close", () => changed({ sheet: null }));
  return h(
    "div.stack",
    { key: state.sheet },
    h("div.heading", {}, h("h2", { id: "sheet-title" }, title), close),
    view(frame),
  );
}

function lessons() {
  const all = state.hello?.lessons ?? [];
  const own = all.filter(({ file }) => file);
  /** @param {Lesson} lesson */
  const entry = (lesson) =>
    button(
      [
        h("b.number", {}, isSolved(lesson) ? icon("check") : all.indexOf(lesson) + 1),
        h(
          "span",
          {},
          lesson.title,
          h(
            "small",
            {},
            about(lesson),
            isSolved(lesson) ? " · solved" : wasSolved(lesson) && " · done before",
          ),
        ),
      ],
      () => open({ lesson: lesson.name }),
      { class: isSolved(lesson) && "solved", "data-lesson": lesson.name },
    );
  const reset = async () => {
    await openFresh({ seed: 1 });
    all.forEach(forget);
    remember("solved", "");
    notify("This browser has forgotten your predictions and solutions.");
  };
  return [
    own.length > 0 && [h("h3", {}, "From your teacher"), h("div.shelf", {}, own.map(entry))],
    h("p.quiet", {}, "The course follows the paper. The engine itself checks your answer."),
    h("div.shelf", {}, all.filter(({ file }) => !file).map(entry)),
    h("div.row", {}, fileButton("Open a lesson…", openFile), button("Forget my work", reset)),
  ];
}

function talks() {
  const present = () => {
    changed({ sheet: null });
    return beginTalk();
  };
  return [
    h("p.quiet", {}, "In the order of the paper. The right arrow plays the next stop."),
    h(
      "div.shelf",
      {},
      state.hello?.talks.map(({ name, title }, i) =>
        button([h("b.number", {}, i + 1), h("span", {}, title)], () => openTalk(name), {
          "data-talk": name,
        }),
      ),
    ),
    state.tape.captions.length > 0 && h("div.row", {}, button("Present this run", present)),
  ];
}

function runs() {
  const number = (
    /** @type {string} */ name,
    /** @type {number} */ value,
    /** @type {number} */ max,
  ) => h("input", { name, type: "number", min: 1, max, value, required: true });
  const algorithm = h(
    "select",
    { name: "raft" },
    h("option", { value: "raft paper\n" }, "as in the paper"),
    h("option", { value: "" }, "with pre-vote and check-quorum"),
  );
  return [
    h("h3", {}, "A new cluster"),
    h(
      "form.fields",
      submits((value) => {
        const settings = `servers ${Number(value("servers"))}\nseed ${Number(value("seed"))}\n`;
        return openFresh({ text: `${settings}${value("raft")}latency 15ms\n` });
      }),
      field("Servers", number("servers", 5, 9)),
      field("Seed", number("seed", 1, 999_999_999)),
      field("Raft", algorithm),
      h("button.primary", {}, "Start"),
    ),
    h("h3", {}, "A link that you were sent"),
    h(
      "form.fields",
      submits(async (value) => {
        if (await openLink(value("link"))) return;
        changed({ sheet: null });
        if (!state.notice)
          notify("This link names no run: it should have a part from #run= on.", true);
      }),
      field("Link", h("input", { name: "link", required: true, autocomplete: "off" })),
      h("button", {}, "Open the link"),
    ),
    h("h3", {}, "A scenario file"),
    h("div.row", {}, fileButton("Open a file…", openFile), button("Save this run", save)),
    h("p.quiet", {}, "You can also drop one anywhere on the page."),
    h("h3", {}, "Classic situations"),
    h(
      "div.shelf",
      {},
      state.hello?.examples.map(({ name, title }) =>
        button(h("span", {}, title), () => openFresh({ example: name }), { "data-example": name }),
      ),
    ),
  ];
}
