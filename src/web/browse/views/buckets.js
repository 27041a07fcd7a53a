// The tab Buckets shows each bucket with its size and its settings.

/** @import { Bucket, Listing, Settings } from "../protocol.js" */
import { h } from "../../page/dom.js";
import { get } from "../api.js";
import { createBucket, deleteBucket } from "../dialogs/buckets.js";
import { editSettings } from "../dialogs/settings.js";
import { href } from "../place.js";
import { bucketOf, describeExpiry, describePublic } from "../rules.js";
import { countFolders, sizeOf } from "../sizes.js";
import { may } from "../state.js";
import { pairs, size, visible } from "../text.js";
import { button, facts, heading, icon, stored } from "../widgets.js";
import { folderSize } from "./listing.js";
import { pager } from "./pager.js";

/** @type {Settings} */
const DEFAULTS = {
  public_read: [],
  public_list: [],
  public_acls: false,
  has_public_acl: false,
  cors: [],
  expiry: [],
  quota: 0,
  tags: {},
};
/** The most top folders and top files that a page looks at. */
const MAX_NAMES = 500;

/** @type {import("./tabs.js").Load} */
export async function loadBuckets(place, signal) {
  const { after } = place;
  /** @type {Listing} */
  const top = await get("v1/files", { after, delimiter: "/", limit: MAX_NAMES }, signal);
  /** @type {Map<string, Bucket | undefined>} */
  const buckets = new Map(top.folders?.filter(bucketOf).map((folder) => [folder, undefined]));
  // A bucket with settings need not have a folder, and one without them is only a folder.
  for (let next = ""; next != null;) {
    const page = await get("v1/buckets", { after: next }, signal);
    for (const bucket of page.buckets) {
      const folder = `${bucket.name}/`;
      if (folder > after && (!top.next || folder <= top.next)) buckets.set(folder, bucket);
    }
    next = page.next;
  }
  const folders = [...buckets.keys()].sort();
  countFolders(folders, top.index);
  return () => [
    heading(
      "Buckets",
      "A bucket is a top folder that S3 clients can use.",
      may("write") && button([icon("add"), "New bucket"], createBucket, { class: "primary" }),
    ),
    h(
      "div.cards",
      {},
      folders.map((folder) => card(folder, buckets.get(folder))),
    ),
    folders.length === 0 &&
      h("p.card.empty", {}, `There are no buckets${after || top.next ? " on this page" : ""}.`),
    pager(place, top.next),
  ];
}

/**
 * @param {string} folder
 * @param {Pick<Bucket, "bytes" | "settings">} [bucket]
 */
function card(folder, { bytes, settings } = { bytes: 0, settings: DEFAULTS }) {
  const name = folder.slice(0, -1);
  const access = describePublic(settings);
  const { quota } = settings;
  return h(
    "section.card.stack",
    { key: name, "aria-label": visible(name) },
    h(
      "div.heading",
      {},
      h(
        "div.row",
        {},
        h("h2", {}, h("a", { href: href({ folder }) }, stored(name))),
        access.length > 0 && h("span.badge", {}, "public"),
      ),
      h("span.quiet", {}, folderSize(folder)),
    ),
    facts({
      Access: access.length > 0 ? access : "It is private.",
      CORS: settings.cors.map((rule) => `${rule.origins.join(", ")} (${rule.methods.join(", ")})`),
      Expiry: settings.expiry.map(describeExpiry),
      Tags: pairs(settings.tags),
      Quota: quota > 0 ? `${size(bytes)} of ${size(quota)}` : "",
    }),
    quota > 0 && h("progress", { max: quota, value: bytes, "aria-label": "Use of the quota" }),
    may("admin") &&
      h(
        "div.row",
        {},
        button("Settings", () => editSettings(name, settings)),
        sizeOf(folder)?.files === 0 && button("Delete", () => deleteBucket(name)),
      ),
  );
}
