// The sharing sheet offers a link to the current run and moment. The whole run is in the link's
// fragment, so it opens in any copy of the page.

/** @import { Frame } from "../protocol.js" */
import { byId, h } from "../dom.js";
import { recall, remember } from "../preferences.js";
import { fragment, lessonFragment, ownLesson, save } from "../runs.js";
import { changed, notify, state } from "../state.js";
import { seconds } from "../words.js";
import { button, facts, field } from "./controls.js";

/** @param {Frame} frame */
export function share(frame) {
  // The address of `jangada web` has its secret in it, and neither it nor a file's is of use to others.
  const own = location.protocol === "file:" || /^(localhost|127\.|\[::1\])/.test(location.hostname);
  const page = own ? recall("address") : location.href;
  const link = page.replace(/#.*/s, "") + state.shared;
  /** @param {{ target: HTMLInputElement }} event */
  const oninput = ({ target }) => {
    remember("address", target.value.trim());
    changed();
  };
  return [
    h(
      "p",
      {},
      "The link is the run: it holds the seed, every order and this moment. Nothing is uploaded.",
    ),
    ownLesson("file") && field("The link opens", contents()),
    h(
      "div.fields",
      {},
      field("Link", h("input", { id: "link", readonly: true, value: link, onfocus: selectLink })),
      button("Copy", () => copy(link), { class: "primary" }),
      button("Save as a file", save),
    ),
    own && [
      h(
        "p.quiet",
        {},
        "This page is on your computer only. Others paste the link under Runs in their own copy; or say where a copy is published:",
      ),
      field(
        "Published at",
        h("input", { value: recall("address"), placeholder: "https://…/index.html", oninput }),
      ),
    ],
    facts([
      ["moment", seconds(frame.now)],
      ["fingerprint", frame.fingerprint],
    ]),
  ];
}

/** A teacher's lesson travels in the link. */
function contents() {
  /** @param {{ target: { value: "" | "file" | "exam" } }} event */
  const onchange = async ({ target: { value } }) =>
    changed({ shared: (await (value ? lessonFragment(value) : fragment())) ?? "" });
  return h(
    "select",
    { onchange },
    h("option", { value: "" }, "this moment, with the whole lesson"),
    h("option", { value: "file" }, "the lesson, from its start"),
    h("option", { value: "exam" }, "the lesson for an exam: no solution, hints or moral"),
  );
}

function selectLink() {
  /** @type {HTMLInputElement} */ (byId("link")).select();
}

/** @param {string} link */
async function copy(link) {
  try {
    await navigator.clipboard.writeText(link);
    changed({ sheet: null });
    notify("The link is copied.");
  } catch {
    // The browser denies access to the clipboard, so the reader has to copy the link.
    byId("link").focus();
  }
}
