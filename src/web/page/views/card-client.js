// The client's card lets the reader make a call, and lists the calls so far with their outcomes.

/** @import { Call, Frame, ServerId } from "../protocol.js" */
import { h } from "../dom.js";
import { decide } from "../selection.js";
import { allows, changed, notify } from "../state.js";
import { fileName, inline, quoted } from "../words.js";
import { field, fileButton, submits } from "./controls.js";
import { OUTCOMES } from "./ring-client.js";

/** A loaded file becomes part of a line, and so of every link to the run. */
const LOAD_BYTES = 2048;
const CALLS_SHOWN = 4;
const VERBS = { write: "Write", append: "Append", cat: "Read", delete: "Delete" };

/**
 * @param {ServerId | undefined} asked
 * @param {Frame} frame
 */
export function clientCard(asked, frame) {
  const verbs = Object.entries(VERBS).filter(([keyword]) => allows(keyword));
  const servers = frame.servers.map(({ id }) =>
    h("option", { value: `at ${id} `, selected: id === asked }, `S${id} only`),
  );
  const form = h(
    "form.stack",
    submits(call),
    h(
      "div.pair",
      {},
      field("File", h("input", { name: "file", value: latestFile(frame), required: true })),
      field("Text", h("input", { name: "text", value: "hello" })),
      field("Ask", h("select", { name: "at" }, h("option", { value: "" }, "the leader"), servers)),
      field(
        "Read",
        h(
          "select",
          { name: "reading" },
          h("option", { value: "" }, "linearizable"),
          h("option", { value: " lease" }, "by lease"),
          h("option", { value: " stale" }, "stale"),
        ),
      ),
    ),
    h(
      "div.row",
      {},
      verbs.map(([name, label], i) => h("button", { name, class: i === 0 && "primary" }, label)),
      allows("write") && fileButton("Load…", load),
    ),
  );
  const calls = frame.calls.slice(-CALLS_SHOWN).map(callItem);
  return { title: "Client", body: [verbs.length > 0 && form, h("ul.calls", {}, calls.reverse())] };
}

/** @param {Call} call */
export function callItem({ id, line, outcome, text }) {
  return h(
    "li",
    { key: id },
    h("code", {}, line),
    h("span", {}, h(`b.${outcome}`, {}, OUTCOMES[outcome]), " ", inline(text)),
  );
}

/**
 * The file that the run was last about.
 * @param {Frame} frame
 */
export function latestFile({ calls }) {
  const named = calls.map(({ line }) => /\b(?:write|append|cat) ([\w./-]+)/.exec(line)?.[1]);
  return named.findLast(Boolean) ?? "notes.txt";
}

/**
 * @param {(name: string) => string} value
 * @param {string} verb
 */
function call(value, verb) {
  const rest = { cat: value("reading"), delete: "" }[verb] ?? ` ${quoted(`${value("text")}\n`)}`;
  // What was read is printed at the prompt.
  if (verb === "cat") changed({ transcriptOpen: true });
  void decide(`& ${value("at")}${verb} ${fileName(value("file"))}${rest}`);
}

/** @param {File} file */
async function load(file) {
  if (file.size > LOAD_BYTES) {
    return notify(
      `${file.name} is too long: the page loads up to ${LOAD_BYTES} bytes of text.`,
      true,
    );
  }
  const text = (await file.text()).replace(/\r\n?/g, "\n");
  await decide(`& write ${fileName(file.name)} ${quoted(text)}`);
}
