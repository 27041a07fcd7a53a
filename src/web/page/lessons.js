// What a student does in a lesson. The engine judges it; the browser remembers what was solved.

import { goTo, pause, play } from "./player.js";
import { recall, remember } from "./preferences.js";
import { run } from "./session.js";
import { changed, notify, onChange, state } from "./state.js";

/** The replay of an attempt takes no longer than this, in milliseconds of ours. */
const LONGEST_REPLAY = 15_000;

/** @param {string} name */
export function isSolved(name) {
  return recall("solved").split(" ").includes(name);
}

export function followLessons() {
  onChange(() => {
    const attempt = state.frame?.lesson;
    if (!attempt?.verdict?.passed || isSolved(attempt.name)) return;
    remember("solved", `${recall("solved")} ${attempt.name}`.trim());
  });
}

/**
 * One of a lesson's own words: `hint`, `check`, `predict a`, `mend`, `again`.
 * @param {string} line
 */
export async function tell(line) {
  pause();

  const { error, frame } = await run(line);
  const judged = /^(check|predict)/.test(line) && frame?.lesson?.verdict;
  if (error && !judged) notify(error, true);
  if (line.startsWith("predict")) changed({ predicted: line });
  if (line === "again") changed({ predicted: null, mended: false, why: null });
  if (line === "mend" && !error) changed({ mended: true });
  queueMicrotask(() => {
    const news = document.querySelectorAll(line === "hint" ? ".hint" : ".verdict");
    [...news].at(-1)?.scrollIntoView({ block: "nearest" });
  });
}

/**
 * Begins again, and types these lines.
 * @param {string[]} solution
 */
export async function carryOut(solution) {
  await tell("again");
  for (const line of solution) await tell(line);
  if (!state.frame?.lesson?.verdict) await tell("check");
}

/** Plays what has happened since the set-up. */
export async function replay() {
  const from = state.tape.orders.find(({ typed }) => typed)?.at ?? 0;
  const end = state.frame?.end ?? 0;
  await goTo(from);
  play(end, Math.max(state.pace, (end - from) / LONGEST_REPLAY));
}
