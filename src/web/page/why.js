// This module asks the engine why something has happened, and replays the run without the orders
// that caused it.

/** @import { Time } from "./protocol.js" */
import { pause, play, seek } from "./player.js";
import { open } from "./runs.js";
import { demand, run, say } from "./session.js";
import { changed, isExercise, reducedMotion, state, toured } from "./state.js";

/**
 * @param {string} question
 * @param {Time} [at] the moment that it is about, if that is not now
 */
export async function askWhy(question, at) {
  pause();
  changed({ tab: "why", selection: null });
  if (at !== undefined && at !== state.frame?.now) await seek(at);
  say({ kind: "line", text: question });
  const { why } = await demand({ op: "why", question });
  if (!why) return;
  say({ kind: "result", text: why.text });
  changed({ why });
  toured("why");
  document.getElementById("tabs")?.scrollIntoView({ block: "nearest" });
}

/** Asks the first question that is on offer now, or else at the last moment that had any. */
export async function askAnything() {
  if (isExercise() && state.frame?.lamps.some(({ violation }) => violation)) {
    pause();
    changed({ transcriptOpen: true });
    await run("why");
    return;
  }
  const questions = state.doubts?.questions ?? [];
  // On the tour, one has just crashed the leader.
  const question = questions.find(({ about }) => state.tour && about === "server") ?? questions[0];
  if (question) await askWhy(question.line, state.doubts?.at);
  else changed({ tab: "why", why: null });
}

export async function playWithoutCauses() {
  const { why, detour, tour } = state;
  if (!why?.without) return;
  const from = detour?.from ?? (await demand({ op: "script" })).script;
  if (!from || !(await open(why.without))) return;
  const without = [...(detour?.without ?? []), ...why.causes.map(({ line }) => line)];
  changed({ detour: { from, without }, tour });
  if (!reducedMotion.matches) play();
}

export async function endDetour() {
  const { detour, tour } = state;
  if (detour && (await open(detour.from))) changed({ tour });
}
