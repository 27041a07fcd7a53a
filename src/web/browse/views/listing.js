// This is the table of files and folders. It also keeps which of them are selected.

/** @import { Listing, Settings, Stat } from "../protocol.js" */
/** @import { Place } from "../place.js" */
import { classes, h } from "../../page/dom.js";
import { remove, rename } from "../dialogs/files.js";
import { href } from "../place.js";
import { isPublic } from "../rules.js";
import { sizeOf } from "../sizes.js";
import { may, redraw } from "../state.js";
import { count, size, visible, when } from "../text.js";
import { button, icon, iconButton, stored } from "../widgets.js";

/** @typedef {{ name: string, file?: Stat }} Entry A folder has no `file`. */

/** @type {Set<string>} */
export const selected = new Set();

/**
 * Returns the folders and then the files, without the empty file that marks the folder itself.
 * @param {Listing} page
 * @param {string} prefix
 * @returns {Entry[]}
 */
export function entriesOf({ folders = [], files }, prefix) {
  const real = files.filter(({ name, size }) => name !== prefix || !name.endsWith("/") || size > 0);
  return [...folders.map((name) => ({ name })), ...real.map((file) => ({ name: file.name, file }))];
}

/**
 * Takes what is no longer shown out of the selection.
 * @param {Entry[]} entries
 */
export function keepSelected(entries) {
  for (const name of selected) if (!entries.some((it) => it.name === name)) selected.delete(name);
}

/**
 * @param {Place} place
 * @param {Entry[]} entries
 * @param {Settings} [settings]
 */
export function listing(place, entries, settings) {
  const head = h(
    "tr",
    {},
    may("write") && h("td.select", {}, checkbox("Select all on this page", entries)),
    h("th", {}, "Name"),
    h("th.size", {}, "Size"),
    h("th.modified", {}, "Modified"),
    may("write") && h("th.actions", {}, h("span.sr", {}, "Actions")),
  );
  const rows = entries.map((entry) => row(place, entry, settings));
  return h("table.card.listing", {}, h("thead", {}, head), h("tbody", {}, rows));
}

/**
 * @param {Place} place
 * @param {Entry} entry
 * @param {Settings} [settings]
 */
function row(place, entry, settings) {
  const { name, file } = entry;
  const short = name.slice(place.folder.length) || name;
  const target = href(file ? { ...place, file: name } : { folder: name });
  const kind = file ? (file.ttl_ms ? "lock" : "file") : "folder";
  const badge = file && isPublic(file, settings) && h("span.badge", {}, "public");
  return h(
    "tr",
    { key: name, "data-file": file?.name, class: classes({ current: name === place.file }) },
    may("write") && h("td.select", {}, checkbox(`Select ${short}`, [entry])),
    h("td.name", {}, h("div", {}, h("a", { href: target }, icon(kind), stored(short)), badge)),
    h("td.size", {}, file ? size(file.size) : folderSize(name)),
    h("td.modified", {}, when(file?.modified)),
    may("write") &&
      h(
        "td.actions",
        {},
        iconButton("rename", `Rename ${short}`, () => rename(entry)),
        iconButton("delete", `Delete ${short}`, () => remove([entry])),
      ),
  );
}

/** @param {string} folder */
export function folderSize(folder) {
  const known = sizeOf(folder);
  return known ? `${count(known.files, "file")} · ${size(known.bytes)}` : null;
}

/**
 * @param {string} label
 * @param {Entry[]} entries
 */
function checkbox(label, entries) {
  const isChecked = entries.every(({ name }) => selected.has(name));
  const toggle = () => {
    for (const { name } of entries) selected[isChecked ? "delete" : "add"](name);
    redraw();
  };
  return button(icon("check"), toggle, {
    role: "checkbox",
    "aria-checked": isChecked,
    "aria-label": visible(label),
  });
}
