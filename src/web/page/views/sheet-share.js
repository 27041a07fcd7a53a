// The link to this run and moment. It is all in the fragment, so it opens in any copy of the page.

/** @import { Frame } from "../protocol.js" */
import { byId, h } from "../dom.js";
import { recall, remember } from "../preferences.js";
import { save } from "../runs.js";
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
    // The browser does not allow it, so the reader has to.
    byId("link").focus();
  }
}
