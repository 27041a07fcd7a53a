// Counts the folders that are shown, one request at a time. A top folder takes one request, and
// another one takes a request for each page of its files, so the effort for those is bounded.

/** @import { FolderSize } from "./protocol.js" */
import { get } from "./api.js";
import { redraw, showProgress } from "./state.js";

/** The pages of a folder that are counted unless the user asks for all. */
const MAX_PAGES = 3;
/** After a round, counting rests for this many times as long as the round took. */
const REST = 4;

/** @typedef {FolderSize & { index: number, pages: number }} Count */

/** @type {Map<string, Count | undefined>} This has only the folders that are shown. */
let counts = new Map();
/** @type {Set<string>} */
const wantedWhole = new Set();
let index = 0;
let isCounting = false;
let rest = 0;

/** @param {string} folder */
export function sizeOf(folder) {
  const known = counts.get(folder);
  return known && { ...known, isOld: known.pages > 1 && known.index !== index };
}

/**
 * Counts these folders, and forgets the others.
 * @param {string[]} folders
 * @param {number} listedAt the log index of their listing
 */
export function countFolders(folders, listedAt) {
  const hasNew = folders.some((folder) => !counts.has(folder));
  counts = new Map(folders.map((folder) => [folder, counts.get(folder)]));
  index = listedAt;
  if (hasNew || !rest) round();
}

/** @param {string} folder */
export function countWhole(folder) {
  wantedWhole.add(folder);
  round();
}

/**
 * A folder of several pages is counted again only on request.
 * @param {string} folder
 */
function isDue(folder) {
  const known = counts.get(folder);
  return !known || wantedWhole.has(folder) || (known.pages === 1 && known.index !== index);
}

async function round() {
  if (isCounting) return;
  clearTimeout(rest);
  [isCounting, rest] = [true, 0];
  const began = performance.now();
  const done = new Set();
  const next = () => [...counts.keys()].find((it) => isDue(it) && !done.has(it));
  try {
    for (let folder; (folder = next()); done.add(folder)) await count(folder);
    if (done.size > 0) rest = setTimeout(round, (performance.now() - began) * REST);
  } catch {
    // The listing reports an outage, and its next success begins another round.
  }
  isCounting = false;
  redraw();
}

/** @param {string} prefix */
async function count(prefix) {
  /** @type {Count} */
  const sum = { files: 0, bytes: 0, next: null, pages: 0, index };
  do {
    /** @type {FolderSize} */
    const page = await get("v1/size", { prefix, after: sum.next });
    if (!counts.has(prefix)) break;
    sum.files += page.files;
    sum.bytes += page.bytes;
    sum.next = page.next;
    sum.pages++;
    counts.set(prefix, sum);
    showProgress();
  } while (sum.next && (sum.pages < MAX_PAGES || wantedWhole.has(prefix)));
  wantedWhole.delete(prefix);
}
