// Asks for the sizes of the folders that are shown, one request at a time.

/** @import { FolderSize } from "./protocol.js" */
import { get } from "./api.js";
import { redraw, showProgress } from "./state.js";

/** After a round, counting rests for this many times as long as the round took. */
const REST = 4;

/** @typedef {FolderSize & { index: number }} Count */

/** @type {Map<string, Count | undefined>} This has only the folders that are shown. */
let counts = new Map();
let index = 0;
let isCounting = false;
let rest = 0;

/** @param {string} folder */
export function sizeOf(folder) {
  return counts.get(folder);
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

async function round() {
  if (isCounting) return;
  clearTimeout(rest);
  [isCounting, rest] = [true, 0];
  const began = performance.now();
  const done = new Set();
  const next = () =>
    [...counts.keys()].find((it) => counts.get(it)?.index !== index && !done.has(it));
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
  const askedAt = index;
  /** @type {FolderSize} */
  const size = await get("v1/size", { prefix });
  if (counts.has(prefix)) counts.set(prefix, { ...size, index: askedAt });
  showProgress();
}
