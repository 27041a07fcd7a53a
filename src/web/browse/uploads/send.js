// Sends one file to the store. A large one goes in parts, and its upload carries a fingerprint of
// the whole content as metadata. An upload is resumed only if that matches, so the browser has
// nothing to remember, and parts of different contents are never joined.

/** @import { Part, Upload } from "../protocol.js" */
import { Problem, call, encode, get, stat } from "../api.js";
import { redraw } from "../state.js";
import { size } from "../text.js";

/**
 * @typedef {object} Job
 * @property {string} name
 * @property {File} file
 * @property {boolean} replace whether the user has agreed to replace a file of this name
 * @property {number} sent the bytes that the store has confirmed
 * @property {string} note what is happening, or has gone wrong
 * @property {string[]} [digests] the SHA-256 of each part
 */

const PART_BYTES = 8 << 20;
const MAX_PARTS = 10_000;
const FINGERPRINT = "upload-fingerprint";

/**
 * @param {Job} job
 * @param {AbortSignal} signal
 */
export async function send(job, signal) {
  const { name, file, replace } = job;
  if (file.size > PART_BYTES) return sendInParts(job, signal);
  // Given the file itself, `fetch` would report one that cannot be read as an outage.
  const body = await file.arrayBuffer();
  const query = { replace, type: file.type, verbatim: true };
  await call("PUT", `v1/files/${encode(name)}`, { query, body, signal });
}

/**
 * @param {Job} job
 * @param {AbortSignal} signal
 */
async function sendInParts(job, signal) {
  const { name, file, replace } = job;
  if (!replace && (await stat(name, signal))) throw new Problem("name_exists", "The file exists.");
  const step = PART_BYTES * Math.ceil(file.size / PART_BYTES / MAX_PARTS);
  const read = (at = 0) => file.slice(at, at + step).arrayBuffer();
  const report = (verb = "", bytes = 0) => {
    job.note = `${verb} ${size(bytes)} of ${size(file.size)}.`;
    redraw();
  };

  const digests = (job.digests ??= []);
  for (let at = digests.length * step; at < file.size; at += step) {
    signal.throwIfAborted();
    report("Read", at);
    digests.push(await sha256(await read(at)));
  }
  const fingerprint = await sha256(new TextEncoder().encode(digests.join("")));
  const path = `v1/upload/${(await findOrBegin(job, fingerprint, signal)).id}/${encode(name)}`;
  /** @type {Part[]} */
  const present = (await get(path, {}, signal)).parts;

  const parts = [];
  for (const [place, digest] of digests.entries()) {
    const query = { part: place + 1, at: place * step };
    report("Sent", (job.sent = query.at));
    let part = present.find(({ number }) => number === query.part);
    if (!part) {
      const body = await read(query.at);
      if ((await sha256(body)) !== digest)
        throw new Error("The file has changed. Choose it again.");
      part = await call("PUT", path, { query, body, signal });
    }
    parts.push(part);
  }
  await call("POST", path, { query: { replace }, json: { parts }, signal });
}

/**
 * @param {Job} job
 * @param {string} fingerprint
 * @param {AbortSignal} signal
 * @returns {Promise<Upload>}
 */
async function findOrBegin({ name, file }, fingerprint, signal) {
  /** @type {{ uploads: Upload[] }} */
  const { uploads } = await get("v1/uploads", { prefix: name }, signal);
  const begun = uploads.find(
    (it) => it.name === name && it.attributes.metadata?.[FINGERPRINT] === fingerprint,
  );
  const query = { size: file.size, type: file.type, [`meta.${FINGERPRINT}`]: fingerprint };
  return begun ?? call("POST", `v1/uploads/${encode(name)}`, { query, signal });
}

/** @param {BufferSource} bytes */
async function sha256(bytes) {
  const digest = new Uint8Array(await crypto.subtle.digest("SHA-256", bytes));
  return Array.from(digest, (byte) => byte.toString(16).padStart(2, "0")).join("");
}
