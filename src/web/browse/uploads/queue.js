// Uploads a few files at a time, and waits out an outage. A file that exists already, or that fails
// for another reason, is put aside until the user decides.

/** @import { Job } from "./send.js" */
import { explain, hasCode } from "../api.js";
import { redraw, refresh, showProgress } from "../state.js";
import { count } from "../text.js";
import { send } from "./send.js";

/** This leaves half of the browser's six connections to the rest of the page. */
const MAX_RUNNING = 3;
const MAX_QUEUED = 100_000;
const RETRY_MS = 1000;

const emptyBatch = () => ({
  files: 0,
  bytes: 0,
  done: { files: 0, bytes: 0 },
  waiting: /** @type {Job[]} */ ([]),
  running: /** @type {Set<Job>} */ (new Set()),
  existing: /** @type {Job[]} */ ([]),
  failed: /** @type {Job[]} */ ([]),
  /** Why not all that was chosen is in the queue. */
  fault: "",
  stopper: new AbortController(),
});

/** All files that were chosen since the list of uploads was last closed. */
export let batch = emptyBatch();

export function isBusy() {
  return batch.running.size > 0;
}

/** @param {Iterable<Pick<Job, "name" | "file">> | AsyncIterable<Pick<Job, "name" | "file">>} chosen */
export async function enqueue(chosen) {
  const own = batch;
  try {
    for await (const { name, file } of chosen) {
      if (own !== batch) return;
      if (own.files - own.done.files >= MAX_QUEUED)
        throw new Error(
          `At most ${count(MAX_QUEUED, "file")} can wait. Use \`jangada sync\` for more.`,
        );
      own.waiting.push({ name, file, replace: false, sent: 0, note: "" });
      own.files++;
      own.bytes += file.size;
      advance();
    }
  } catch (error) {
    own.fault = `Some files were left out. ${explain(error)}`;
    redraw();
  }
}

/** Stops all uploads. Their parts stay in the store, so they can be resumed. */
export function clear() {
  batch.stopper.abort();
  batch = emptyBatch();
  advance();
}

/** @param {Job[]} jobs the failed files, or the existing ones, which are then replaced */
export function retry(jobs) {
  for (const job of jobs.splice(0))
    batch.waiting.push({ ...job, note: "", replace: job.replace || jobs === batch.existing });
  advance();
}

/** @param {Job[]} jobs */
export function skip(jobs) {
  batch.files -= jobs.length;
  for (const job of jobs.splice(0)) batch.bytes -= job.file.size;
  redraw();
}

function advance() {
  while (batch.running.size < MAX_RUNNING) {
    const job = batch.waiting.shift();
    if (!job) break;
    run(job);
  }
  window.onbeforeunload = isBusy() ? (event) => event.preventDefault() : null;
  if (isBusy()) return showProgress();
  refresh();
  redraw();
}

/** @param {Job} job */
async function run(job) {
  const { running, waiting, existing, failed, done, stopper } = batch;
  running.add(job);
  try {
    await send(job, stopper.signal);
    done.files++;
    done.bytes += job.file.size;
  } catch (error) {
    job.note = explain(error);
    if (hasCode(error, "offline", "unavailable", "outcome_unknown")) {
      redraw();
      await new Promise((resolve) => setTimeout(resolve, RETRY_MS));
      waiting.unshift(job);
    } else if (hasCode(error, "name_exists")) existing.push({ ...job, note: "" });
    else failed.push(job);
  }
  running.delete(job);
  advance();
}
