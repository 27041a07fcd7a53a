// Keeps the browser's address and the run the same, so that reloading loses nothing.

import { encode } from "./fragment.js";
import { openLink } from "./runs.js";
import { ask } from "./session.js";
import { onChange, state } from "./state.js";

/** Browsers limit how often the address may change. */
const SETTLE_MS = 400;

export function followAddress() {
  let written = "";
  let timer = 0;
  addEventListener("hashchange", () => void openLink(location.hash));
  onChange(() => {
    const { tape, frame, playing } = state;
    const mark = [
      tape.title,
      tape.orders.length,
      playing || frame?.fingerprint,
      playing || frame?.now,
    ];
    if (mark.join() === written) return;
    written = mark.join();
    clearTimeout(timer);
    timer = setTimeout(write, SETTLE_MS);
  });
}

async function write() {
  const before = location.hash;
  const { script } = await ask({ op: "script" });
  const fragment = script && (await encode(script));
  if (fragment && location.hash === before) history.replaceState(null, "", fragment);
}
