// Keeps the view up to date: it is loaded again when files change, and at intervals. A hidden tab
// holds no connection, because a browser allows only six for all tabs of an origin.

import { explain, get, parameters } from "./api.js";
import { findS3Host } from "./endpoint.js";
import { here } from "./place.js";
import { events, redraw, state } from "./state.js";
import { tabOf } from "./views/tabs.js";

const POLL_MS = 2000;
/** The stream tells nothing of settings and unfinished uploads, so polling only slows down. */
const POLL_BESIDE_STREAM_MS = 10_000;
/** `jangada browse` retries for much longer than a person waits without a word. */
const TIMEOUT_MS = 4000;

let visit = new AbortController();

/** Shows the place in the URL, and stops following the one before. */
export async function follow() {
  visit.abort();
  if (document.hidden) return;
  const { signal } = (visit = new AbortController());
  const place = here();
  /** @type {EventSource | undefined} */
  let stream;
  let wake = () => {};
  events.addEventListener("refresh", () => wake(), { signal });
  signal.addEventListener("abort", () => stream?.close());

  while (!signal.aborted) {
    // News that comes during a load causes one more load, however much of it there is.
    const news = new Promise((resolve) => (wake = () => resolve(null)));
    await load(place, signal);
    if (place.tab === "files" && !stream && !state.trouble && !signal.aborted) {
      stream = new EventSource(`../changes${parameters({ prefix: place.folder })}`);
      stream.onmessage = () => wake();
      stream.onerror = () => {
        stream?.close();
        stream = undefined;
        setTimeout(wake, POLL_MS / 4);
      };
    }
    setTimeout(wake, stream && !state.trouble ? POLL_BESIDE_STREAM_MS : POLL_MS);
    await news;
  }
}

let shown = "";
let isAsking = false;

/** Asks in the background what the token may do, unless that is known. */
async function learnRoles() {
  if (state.overview || isAsking) return;
  isAsking = true;
  state.overview = await get("v1/overview").catch(() => state.overview);
  isAsking = false;
  redraw();
}

/**
 * @param {import("./place.js").Place} place
 * @param {AbortSignal} signal
 */
async function load(place, signal) {
  const subject = `${place.tab} ${place.point} ${place.folder}`;
  const report = (/** @type {string} */ trouble) => {
    if (signal.aborted) return;
    // An old picture of this place is of use, but one of another place would mislead.
    if (shown !== subject) state.view = () => null;
    state.trouble = trouble;
    redraw();
  };
  const late =
    place.tab === "archive"
      ? "The archive is being read. A large one takes a while."
      : "The cluster does not answer. What you see may be out of date; the page keeps trying.";
  const timer = setTimeout(() => report(state.trouble || late), TIMEOUT_MS);
  try {
    // The archive can be read without a cluster.
    if (place.tab === "archive") {
      learnRoles();
    } else {
      state.overview = await get("v1/overview", {}, signal);
      await findS3Host(signal);
    }
    const view = await tabOf(place).load(place, signal);
    signal.throwIfAborted();
    [state.view, shown] = [view, subject];
    report("");
  } catch (error) {
    report(explain(error));
  }
  clearTimeout(timer);
}
