// Lists the tabs of the page, each with the role that it needs and the function that loads it.

import { loadArchive } from "./archive.js";
import { loadBuckets } from "./buckets.js";
import { loadFiles } from "./files.js";
import { loadKeys } from "./keys.js";
import { loadLocks } from "./locks.js";
import { loadServers } from "./servers.js";

/** @typedef {import("../place.js").Place} Place */
/** @typedef {(place: Place, signal: AbortSignal) => Promise<() => import("../../page/dom.js").Child>} Load */

export const TABS = /** @type {const} */ ([
  { tab: "files", title: "Files", role: "read", load: loadFiles },
  { tab: "buckets", title: "Buckets", role: "read", load: loadBuckets },
  { tab: "keys", title: "Keys", role: "admin", load: loadKeys },
  { tab: "locks", title: "Locks", role: "read", load: loadLocks },
  { tab: "archive", title: "Archive", role: "read", load: loadArchive },
  { tab: "servers", title: "Servers", role: "read", load: loadServers },
]);

/** @param {Place} place */
export function tabOf(place) {
  return TABS.find(({ tab }) => tab === place.tab) ?? TABS[0];
}
