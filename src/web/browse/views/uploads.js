// Shows how the uploads of this page are going, and the unfinished ones that the store has.

import { h } from "../../page/dom.js";
import { discardUpload } from "../dialogs/files.js";
import { may } from "../state.js";
import { count, size } from "../text.js";
import { batch, clear, isBusy, retry, skip } from "../uploads/queue.js";
import { button, sentence, stored } from "../widgets.js";

/** The most names in each list. */
const MAX_NAMED = 3;

export function progress() {
  const { files, bytes, done, running, existing, failed, fault } = batch;
  if (files === 0 && !fault) return null;
  const sent = [...running].reduce((sum, job) => sum + job.sent, done.bytes);
  return [
    h(
      "div.heading",
      {},
      h(
        "b",
        { role: "status" },
        `Uploaded ${done.files.toLocaleString("en")} of ${count(files, "file")}`,
      ),
      button(isBusy() ? "Stop" : "Close", clear),
    ),
    fault && h("div.violated", { key: "fault", role: "alert" }, sentence(fault)),
    isBusy() && [
      h("progress", { max: bytes + files, value: sent + done.files, "aria-label": "Progress" }),
      h("small", {}, `${size(sent)} of ${size(bytes)}`),
      names([...running]),
    ],
    question(
      existing,
      `${count(existing.length, "file exists", "files exist")} already.`,
      "Replace",
    ),
    question(failed, `${count(failed.length, "file")} could not be uploaded.`, "Try again"),
  ];
}

/** @param {import("../uploads/send.js").Job[]} jobs */
function names(jobs) {
  const items = jobs
    .slice(0, MAX_NAMED)
    .map(({ name, note }) => h("li", {}, stored(name), h("div.label", {}, sentence(note))));
  return h(
    "ul",
    {},
    items,
    jobs.length > MAX_NAMED && h("li.label", {}, `and ${jobs.length - MAX_NAMED} more`),
  );
}

/**
 * @param {import("../uploads/send.js").Job[]} jobs
 * @param {string} text
 * @param {string} action
 */
function question(jobs, text, action) {
  return (
    jobs.length > 0 &&
    h(
      "div.stack",
      { key: action },
      h("p.violated", { role: "alert" }, text),
      names(jobs),
      h(
        "div.row",
        {},
        button("Skip", () => skip(jobs)),
        button(action, () => retry(jobs)),
      ),
    )
  );
}

/** @param {import("../protocol.js").Upload[]} uploads */
export function unfinished(uploads) {
  if (uploads.length === 0 || isBusy()) return null;
  const items = uploads.map((upload) =>
    h(
      "li.heading",
      { key: upload.id },
      h("span", {}, stored(upload.name), h("small", {}, ` ${size(upload.bytes)} so far`)),
      may("write") && button("Discard", () => discardUpload(upload)),
    ),
  );
  return h(
    "section.card.stack",
    {},
    h("h3", {}, "Unfinished uploads"),
    h("ul.stack", {}, items),
    may("write") &&
      h(
        "small",
        {},
        "To resume one that this page began, upload the same file to the same folder.",
      ),
  );
}
