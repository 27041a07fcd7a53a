// These dialogs create, rename, tag and delete files and folders.

/** @import { Listing, Stat, Tags, Upload, Verdict } from "../protocol.js" */
/** @import { Entry } from "../views/listing.js" */
import { h } from "../../page/dom.js";
import { call, encode, get, hasCode, stat } from "../api.js";
import { amend, here } from "../place.js";
import { bucketOf, tagsOf } from "../rules.js";
import { sizeOf } from "../sizes.js";
import { redraw } from "../state.js";
import { count, size, when } from "../text.js";
import { sentence, stored } from "../widgets.js";
import { ask } from "./dialog.js";
import { field, tagEditor } from "./fields.js";

/** The largest page of a listing. */
const MAX_PAGE = 500;
/** So many files fit into one plan, whatever their names and tags are. */
const MAX_PLANNED = 100;
/** The servers refuse to rename a folder with more files. */
const MAX_RENAMED = 1000;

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
export function rename(entry) {
  const { name, file } = entry;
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
      settingsNote([entry]),
    ],
    action: "Rename",
    run: async (signal) => {
      if (to.endsWith("/")) to = file ? to + from.split("/").pop() : to.slice(0, -1);
      if (to === from) return true;
      // The field can still be edited while the name is checked.
      const target = to;
      if (!(await confirmRename(entry, file ? target : `${target}/`, signal))) return false;
      await call("POST", `v1/files/${encode(from)}/rename`, {
        json: { to: target, folder: !file },
        unchanged: file,
      }).catch((error) => {
        if (!hasCode(error, "name_exists")) throw error;
        const fault = file ? "exists already" : "already has some of the same names";
        throw new Error(`\`${target}\` ${fault}. Choose another name.`);
      });
      if (here().file === name)
        amend({
          file:
            target.startsWith(here().folder) && bucketOf(target) === bucketOf(name) ? target : "",
        });
      return true;
    },
  });
}

/**
 * Asks if files would expire or become public under a new name, or if a lock would end.
 * @param {Entry} entry
 * @param {string} to
 * @param {AbortSignal} signal
 */
async function confirmRename({ name, file }, to, signal) {
  const files = file ? [file] : [];
  for await (const page of file ? [] : pagesOf(name, signal)) {
    if (files.push(...page) > MAX_RENAMED) break;
  }
  const before = await judge(files, signal);
  const after = await judge(
    files.map((it) => ({ ...it, name: to + it.name.slice(name.length) })),
    signal,
  );
  const becomes = (/** @type {"is_public" | "is_listed"} */ what) =>
    after.some((it, place) => it[what] && !before[place]?.[what]);
  // No rule deletes a lock.
  const expiring = after.filter((_, place) => !files[place]?.ttl_ms);
  const expiry = Math.min(...expiring.map((it) => it.expiry?.date ?? Infinity));
  const time = expiry * 1000 <= Date.now() ? "at once" : `from ${when(expiry)} on`;
  const what = file ? "this file" : "files of this folder";
  const risks = [
    expiry < Infinity && `An expiry rule will delete ${what} ${time}. That cannot be undone.`,
    becomes("is_public") && `Everybody will be able to read ${what}.`,
    becomes("is_listed") && `Everybody will be able to list ${what}.`,
    files.some((it) => it.ttl_ms) && "The holder of a lock that is renamed loses it.",
  ].flatMap((risk) => (risk ? h("b", {}, risk) : []));
  if (risks.length === 0) return true;
  return ask({
    title: `Rename to ${to}?`,
    body: risks,
    action: "Rename anyway",
    isDangerous: true,
  });
}

/**
 * Asks the server what the rules of buckets do to each of these files.
 * @param {Stat[]} files
 * @param {AbortSignal} signal
 */
async function judge(files, signal) {
  /** @type {Verdict[]} */
  const verdicts = [];
  for (let first = 0; first < files.length; first += MAX_PLANNED) {
    const planned = files.slice(first, first + MAX_PLANNED).map((file) => ({
      name: file.name,
      size: file.size,
      modified_ns: file.modified ? Date.parse(file.modified) * 1e6 : null,
      tags: tagsOf(file),
      has_public_acl: file.s3_headers?.["x-amz-acl"] === "public-read",
    }));
    const plan = await call("POST", "v1/plan", { json: { files: planned }, signal });
    verdicts.push(...plan.files);
  }
  return verdicts;
}

/** @param {Entry[]} entries */
function settingsNote(entries) {
  return (
    entries.some(({ name }) => name === `${bucketOf(name)}/`) &&
    sentence(
      "A bucket's settings, such as public access and a quota, stay behind and apply to later files there. To end them, delete the bucket under Buckets. A bucket without settings ends with its folder, so S3 clients can no longer use it.",
    )
  );
}

/** @param {Entry[]} entries */
export async function remove(entries) {
  const left = new Set(entries);
  let deleted = 0;
  /** @type {Set<string>} */
  const locks = new Set();
  const item = (/** @type {Entry} */ { name, file }) => {
    const known = sizeOf(name);
    const amount = known ? ` (${count(known.files, "file")})` : "";
    return h(
      "li",
      {},
      h("b", {}, stored(name)),
      file ? ` (${size(file.size)})` : ` and everything in it${amount}`,
      !!file?.ttl_ms && ", a lock that its holder will lose",
    );
  };
  const isDone = await ask({
    title: `Delete ${entries.length > 1 ? `${entries.length} items` : entries[0]?.file ? "this file" : "this folder"}?`,
    body: [
      h("ul", {}, entries.map(item)),
      entries.some(({ file }) => !file) && sentence("Locks that are held in a folder are kept."),
      settingsNote(entries),
      () =>
        sentence(
          deleted > 0 ? `Deleted ${count(deleted, "file")} so far.` : "This cannot be undone.",
        ),
    ],
    action: "Delete",
    isDangerous: true,
    run: async (signal) => {
      for (const entry of left) {
        for await (const files of deleteInSteps(entry, locks, signal)) {
          deleted += files;
          redraw();
        }
        left.delete(entry);
        if (here().file === entry.name) amend({ file: "" });
      }
    },
  });
  if (isDone && locks.size > 0) {
    const note = "A folder stays while a lock is held in it. The tab Locks shows the holders.";
    ask({ title: `${count(locks.size, "lock was", "locks were")} kept`, body: [sentence(note)] });
  }
}

/**
 * Yields the number of files that each request has deleted.
 * @param {Entry} entry
 * @param {Set<string>} locks This collects the names of the locks that are skipped.
 * @param {AbortSignal} signal
 */
async function* deleteInSteps({ name, file }, locks, signal) {
  if (file) {
    await call("DELETE", `v1/files/${encode(name)}`, {
      query: { verbatim: true },
      unchanged: file,
      signal,
    });
    yield 1;
    return;
  }
  for await (const files of pagesOf(name, signal)) {
    for (const it of files) if (it.ttl_ms) locks.add(it.name);
    const names = files.filter((it) => !it.ttl_ms).map((it) => it.name);
    if (names.length > 0) await call("POST", "v1/delete", { json: { names }, signal });
    yield names.length;
  }
}

/**
 * @param {string} prefix
 * @param {AbortSignal} signal
 */
async function* pagesOf(prefix, signal) {
  let after = null;
  do {
    /** @type {Listing} */
    const page = await get("v1/files", { prefix, after, limit: MAX_PAGE }, signal);
    yield page.files;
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
    run: async (signal) => {
      const file = await stat(name, signal);
      if (file && JSON.stringify(tagsOf(file)) !== JSON.stringify(tags))
        throw new Error("Somebody has changed these tags meanwhile. Cancel, and open them again.");
      await call("PUT", `v1/tags/${encode(name)}`, { json: { tags: editor.result() } });
    },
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
