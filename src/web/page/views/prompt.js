// The prompt is the page's command line. Every click appears here as a line, and every line can be
// typed.

/** @import { Frame } from "../protocol.js" */
/** @import { Said } from "../state.js" */
import { byId, h } from "../dom.js";
import { pause, play } from "../player.js";
import { ask, run, say } from "../session.js";
import { changed, state } from "../state.js";
import { iconButton, submits } from "./controls.js";

const CHARACTER_PX = 7.9;

/** @type {string[]} */
const typed = [];
/** How far the arrow keys have gone back in the history of typed lines. */
let recalled = 0;

/** @param {Frame} frame */
export function prompt(frame) {
  const { transcript, transcriptOpen: open } = state;
  const last = transcript.findLast(({ kind }) => kind === "line" || kind === "step");
  const toggle = () => changed({ transcriptOpen: !open });
  return [
    open &&
      h(
        "div.transcript.scrolls.follows",
        { key: "transcript", role: "log", tabindex: 0, "aria-label": "Lines and their output" },
        transcript.map(said),
      ),
    h(
      "form",
      submits(enter),
      h(
        "label",
        { for: "line" },
        h("span.sr", {}, "Command, at "),
        `${(frame.now / 1000).toFixed(3)}s>`,
      ),
      h("input", {
        id: "line",
        name: "line",
        placeholder: "type a line, or help",
        autocomplete: "off",
        autocapitalize: "off",
        spellcheck: "false",
        onkeydown,
      }),
      last && !open && h("output", {}, h("code", {}, last.text)),
      iconButton(open ? "down" : "up", "All lines", toggle, { "aria-expanded": open }),
    ),
  ];
}

/** @param {Said} said */
function said({ kind, text }) {
  return h(`pre.${kind}`, {}, kind === "error" && !/^error/.test(text) ? `error: ${text}` : text);
}

function input() {
  return /** @type {HTMLInputElement} */ (byId("line"));
}

async function enter() {
  const line = input().value.trim();
  if (!line) return;
  input().value = "";
  typed.push(line);
  recalled = 0;
  pause();
  if (line === "play") {
    // Without an end time, the command does what the play button does.
    say({ kind: "line", text: line });
    return play();
  }
  const columns = Math.max(80, Math.floor(byId("prompt").clientWidth / CHARACTER_PX) - 6);
  const { error, output } = await run(line, { columns });
  if (error || output?.some(({ kind }) => kind === "result")) changed({ transcriptOpen: true });
  queueMicrotask(() => byId("prompt").querySelector(".transcript")?.scrollTo(0, 1e9));
}

/** @param {KeyboardEvent} event */
function onkeydown(event) {
  const back = { ArrowUp: 1, ArrowDown: -1 }[event.key];
  if (back) {
    recalled = Math.max(0, Math.min(typed.length, recalled + back));
    input().value = typed[typed.length - recalled] ?? "";
  } else if (event.key === "Tab" && !event.shiftKey && /\S$/.test(input().value)) {
    void complete();
  } else return;
  event.preventDefault();
}

async function complete() {
  const line = input().value;
  const { completion } = await ask({ op: "complete", line });
  const [first, ...others] = completion?.candidates ?? [];
  if (!completion || first === undefined || input().value !== line) return;
  let common = first;
  while (!others.every((other) => other.startsWith(common))) common = common.slice(0, -1);
  const completed = line.slice(0, completion.start) + (others.length === 0 ? `${first} ` : common);
  if (completed.length > line.length) input().value = completed;
  if (others.length === 0) return;
  say({ kind: "result", text: completion.candidates.join("  ") });
  changed({ transcriptOpen: true });
}
