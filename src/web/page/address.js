// Keeps the browser's address and the run the same, so that reloading loses nothing.

import { encode } from "./fragment.js";
import { openLink, ownLesson } from "./runs.js";
import { ask } from "./session.js";
import { onChange, state } from "./state.js";

/** Browsers limit how often the address may change. */
const SETTLE_MS = 400;

export function followAddress() {
  let written = "";
  let timer = 0;
  addEventListener("hashchange", () => void openLink(location.hash));
  onChange(() => {
    const { tape, frame, playing, stop, tour } = state;
    // Until a newcomer has done something, reloading begins anew.
    if (tour === "crash" && !tape.orders.some(({ typed }) => typed)) return;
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
  const fragment = await present();
  if (fragment && location.hash === before) history.replaceState(null, "", fragment);
}

async function present() {
  const { stop, tape, hello } = state;
  const example = hello?.talks.concat(hello.examples).find(({ name }) => name === tape.title);
  if (stop !== null && example && !tape.orders.some(({ typed }) => typed))
    return `#talk=${example.name}${stop > 0 ? `&stop=${stop + 1}` : ""}`;
  const { script } = await ask({ op: "script" });
  return script && encode(script, ownLesson("file"));
}
