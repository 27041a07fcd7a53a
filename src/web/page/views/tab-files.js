// The files of one server: what it has applied, which may be less than what is committed.

/** @import { Frame } from "../protocol.js" */
import { h } from "../dom.js";
import { changed, state } from "../state.js";
import { button, choices } from "./controls.js";

/** @param {Frame} frame */
export function files(frame) {
  const { files, filesOf } = state;
  const server = (/** @type {{ id: number }} */ { id }) =>
    button(`S${id}`, () => changed({ filesOf: id }), { "aria-pressed": id === filesOf });
  return [
    choices("Files of", ...frame.servers.map(server)),
    typeof files === "string"
      ? h("p.quiet", {}, files)
      : files && [
          h("p.quiet", {}, `S${files.server} has applied the log up to entry ${files.applied}.`),
          files.files.length === 0 && h("p", {}, "It has no files."),
          files.files.map(({ name, size, revision, text }) =>
            h(
              "div.file",
              { key: name },
              h(
                "div.heading",
                {},
                h("b", {}, name),
                h("small", {}, `${size} B, revision ${revision}`),
              ),
              text && h("pre", {}, text),
            ),
          ),
          files.more && h("p.quiet", {}, "There are more."),
        ],
  ];
}
