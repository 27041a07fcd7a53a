// This module keeps the current run in the browser's address, so that reloading loses nothing.

import { fragment, openLink } from "./runs.js";
import { ask } from "./session.js";
import { isExercise, onChange, state } from "./state.js";

/** Browsers limit how often the address may change. */
const SETTLE_MS = 400;

export function followAddress() {
  let written = "";
  let timer = 0;
  addEventListener("hashchange", () => void openLink(location.hash));
  onChange(() => {
    const { tape, frame, playing, stop, tour } = state;
    // Until a newcomer has done something, reloading begins anew. In an exercise, it then shows the
    // latest failure.
    if ((tour === "crash" || isExercise()) && !tape.orders.some(({ typed }) => typed)) return;
    const moment = playing || [frame?.now, frame?.fingerprint];
    const mark = [
      tape.title,
      tape.orders.length,
      stop,
      moment,
      frame?.lesson?.verdict?.passed,
    ].join();
    if (mark === written) return;
    written = mark;
    clearTimeout(timer);
    timer = setTimeout(write, SETTLE_MS);
  });
}

async function write() {
  const before = location.hash;
  const present = await fragment(ask);
  if (present && location.hash === before) history.replaceState(null, "", present);
}
