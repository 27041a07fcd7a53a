// The tab Files shows one page of a folder, with the tools for it, and the preview of a file.

/** @import { Listing, Settings, Upload } from "../protocol.js" */
import { h } from "../../page/dom.js";
import { get, settingsOf } from "../api.js";
import { createFolder, remove } from "../dialogs/files.js";
import { amend, here, href } from "../place.js";
import { bucketOf, describeFolder } from "../rules.js";
import { countFolders } from "../sizes.js";
import { may } from "../state.js";
import { choose } from "../uploads/choose.js";
import { button, icon, sentence, stored } from "../widgets.js";
import { entriesOf, folderSize, keepSelected, listing, selected } from "./listing.js";
import { PAGE, pager } from "./pager.js";
import { loadPreview } from "./preview.js";
import { unfinished } from "./uploads.js";

const MAX_UNFINISHED = 5;

/** @type {import("./tabs.js").Load} */
export async function loadFiles(place, signal) {
  const { folder, search, after } = place;
  const prefix = folder + search;
  /** @type {[Listing, { uploads: Upload[] }, Settings | undefined]} */
  const [page, { uploads }, settings] = await Promise.all([
    get("v1/files", { prefix, after, delimiter: "/", limit: PAGE }, signal),
    get("v1/uploads", { prefix, limit: MAX_UNFINISHED }, signal),
    settingsOf(bucketOf(prefix), signal),
  ]);
  const preview = place.file && (await loadPreview(place.file, settings, signal));
  const entries = entriesOf(page, prefix);
  keepSelected(entries);
  countFolders([...(page.folders ?? []), folder].filter(Boolean), page.index);

  const rules = folder && settings && describeFolder(folder, settings).join(" ");
  let empty = `There are no files here.${may("write") ? " Drop files or folders to upload them." : ""}`;
  if (search) empty = `No name begins with \`${prefix}\`.`;
  if (after) empty = "There are no more files.";
  return () => {
    const chosen = entries.filter(({ name }) => selected.has(name));
    return h(
      "div.split",
      { key: `files ${folder}` },
      h(
        "div.stack",
        {},
        h("div.heading", {}, path(folder), h("span.quiet", {}, folderSize(folder))),
        rules && h("p.quiet", { id: "rules" }, stored(rules)),
        tools(folder, chosen),
        entries.length > 0
          ? listing(place, entries, settings)
          : h("div.card.empty", {}, sentence(empty)),
        pager(place, page.next),
        unfinished(uploads),
      ),
      preview,
    );
  };
}

/**
 * @param {string} folder
 * @param {Partial<import("../place.js").Place>} [top]
 */
export function path(folder, top = {}) {
  const steps = [...folder.matchAll(/([^/]*)\//g)].map(({ 0: step, 1: name = "", index }) => [
    h("span.quiet", {}, " / "),
    h("a", { href: href({ ...top, folder: folder.slice(0, index) + step }) }, stored(name)),
  ]);
  return h("h2", {}, h("a", { href: href(top) }, "All files"), steps);
}

/**
 * @param {string} folder
 * @param {import("./listing.js").Entry[]} chosen
 */
function tools(folder, chosen) {
  const label = "Search by prefix";
  return h(
    "div.row",
    {},
    h("input", {
      id: "search",
      type: "search",
      placeholder: label,
      "aria-label": label,
      autocomplete: "off",
      autocapitalize: "off",
      value: here().search,
      oninput: ({ target }) => amend({ search: target.value, after: "", file: "" }),
    }),
    may("write") &&
      (chosen.length > 0
        ? button(`Delete ${chosen.length} selected`, () => remove(chosen), { class: "danger" })
        : [
            button("New folder", () => createFolder(folder)),
            button("Upload folder", () => choose(folder, "folder")),
            button([icon("upload"), "Upload files"], () => choose(folder, "files"), {
              class: "primary",
            }),
          ]),
  );
}
