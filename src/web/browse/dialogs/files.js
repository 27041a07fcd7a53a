// These dialogs create, rename, tag and delete files and folders.

/** @import { Listing, Tags, Upload } from "../protocol.js" */
/** @import { Entry } from "../views/listing.js" */
import { h } from "../../page/dom.js";
import { call, encode, get } from "../api.js";
import { amend, here } from "../place.js";
import { bucketOf } from "../rules.js";
import { sizeOf } from "../sizes.js";
import { redraw } from "../state.js";
import { count, size } from "../text.js";
import { sentence, stored } from "../widgets.js";
import { ask } from "./dialog.js";
import { field, tagEditor } from "./fields.js";

/** The largest page of a listing. */
const DELETED_AT_ONCE = 500;

/**
 * Stores the empty file that keeps a folder or a bucket while it has no others.
 * @param {string} name
 */
export function putMarker(name) {
  const query = { verbatim: true, replace: false };
  return call("PUT", `v1/files/${encode(name.replace(/\/?$/, "/"))}`, { query, body: "" });
}

/** @param {string} parent */
export function createFolder(parent) {
  let name = "";
  ask({
    title: "New folder",
    body: [field("Name", name, (text) => (name = text), { required: true })],
    action: "Create",
    run: () => putMarker(parent + name),
  });
}

/** @param {Entry} entry */
export function rename({ name, file }) {
  const from = file ? name : name.slice(0, -1);
  let to = from;
  const onfocus = (/** @type {{ target: HTMLInputElement }} */ { target }) =>
    target.setSelectionRange(to.lastIndexOf("/") + 1, to.length);
  ask({
    title: file ? "Rename or move the file" : "Rename or move the folder",
    body: [
      field("New name", to, (text) => (to = text), { required: true, onfocus }),
      h(
        "small",
        {},
        "Public access and expiry go by name, so the rules for the new name will apply.",
      ),
    ],
    action: "Rename",
    run: async () => {
      if (to.endsWith("/")) to = file ? to + from.split("/").pop() : to.slice(0, -1);
      if (to === from) return;
      await call("POST", `v1/files/${encode(from)}/rename`, {
        json: { to, folder: !file },
        unchanged: file,
      });
      if (here().file === name)
        amend({ file: to.startsWith(here().folder) && bucketOf(to) === bucketOf(name) ? to : "" });
    },
  });
}

/** @param {Entry[]} entries */
export function remove(entries) {
  const left = new Set(entries);
  let deleted = 0;
  const item = (/** @type {Entry} */ { name, file }) => {
    const known = sizeOf(name);
    const amount =
      known && !known.isOld
        ? ` (${known.next ? "at least " : ""}${count(known.files, "file")})`
        : "";
    return h(
      "li",
      {},
      h("b", {}, stored(name)),
      file ? ` (${size(file.size)})` : ` and everything in it${amount}`,
      !!file?.ttl_ms && ", a lock that its holder will lose",
    );
  };
  ask({
    title: `Delete ${entries.length > 1 ? `${entries.length} items` : entries[0]?.file ? "this file" : "this folder"}?`,
    body: [
      h("ul", {}, entries.map(item)),
      () =>
        sentence(
          deleted > 0 ? `Deleted ${count(deleted, "file")} so far.` : "This cannot be undone.",
        ),
    ],
    action: "Delete",
    isDangerous: true,
    run: async (signal) => {
      for (const entry of left) {
        for await (const files of deleteInSteps(entry, signal)) {
          deleted += files;
          redraw();
        }
        left.delete(entry);
        if (here().file === entry.name) amend({ file: "" });
      }
    },
  });
}

/**
 * Yields the number of files that each request has deleted.
 * @param {Entry} entry
 * @param {AbortSignal} signal
 */
async function* deleteInSteps({ name, file }, signal) {
  if (file) {
    await call("DELETE", `v1/files/${encode(name)}`, {
      query: { verbatim: true },
      unchanged: file,
      signal,
    });
    yield 1;
    return;
  }
  let after = null;
  do {
    /** @type {Listing} */
    const page = await get("v1/files", { prefix: name, after, limit: DELETED_AT_ONCE }, signal);
    const names = page.files.map((it) => it.name);
    if (names.length > 0) await call("POST", "v1/delete", { json: { names }, signal });
    yield names.length;
    after = page.next;
  } while (after);
}

/**
 * @param {string} name
 * @param {Tags} tags
 */
export function editTags(name, tags) {
  const editor = tagEditor(tags);
  ask({
    title: `Tags of ${name}`,
    body: [editor.view],
    action: "Save",
    run: () => call("PUT", `v1/tags/${encode(name)}`, { json: { tags: editor.result() } }),
  });
}

/** @param {Upload} upload */
export function discardUpload({ id, name }) {
  ask({
    title: `Discard the upload of ${name}?`,
    body: [sentence("Its parts are deleted. A program that is still sending it will fail.")],
    action: "Discard",
    isDangerous: true,
    run: () => call("DELETE", `v1/upload/${id}/${encode(name)}`),
  });
}
