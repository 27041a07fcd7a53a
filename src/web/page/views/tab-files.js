// This tab lists the files of a server: what it has applied, which may be less than what is
// committed.

/** @import { Files, Frame } from "../protocol.js" */
import { h } from "../dom.js";
import { everyCopy } from "../files.js";
import { changed, state } from "../state.js";
import { names } from "../words.js";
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
          listing(files),
        ],
  ];
}

/**
 * Lists the files of all servers, and groups the servers whose files are equal.
 * @param {Frame} frame
 */
export function copies({ servers }) {
  const all = everyCopy().map(({ id, files }) => ({
    id,
    files: servers.some((server) => server.id === id && server.role) ? files : undefined,
  }));
  const alike = Map.groupBy(all, ({ files }) => JSON.stringify(files?.files));
  return [...alike.values()].map((group) => {
    const files = group[0]?.files;
    const lack = files ? files.files.length === 0 && "no files" : "down";
    return [
      h("p.holders", {}, h("b", {}, names(group.map(({ id }) => id))), lack && `: ${lack}`),
      files && listing(files),
    ];
  });
}

/** @param {Files} files */
function listing({ files, more }) {
  return [
    files.map(({ name, size, revision, text }) =>
      h(
        "div.file",
        { key: name },
        h("div.heading", {}, h("b", {}, name), h("small", {}, `${size} B, revision ${revision}`)),
        text && h("pre", {}, text),
      ),
    ),
    more && h("p.quiet", {}, "There are more."),
  ];
}
