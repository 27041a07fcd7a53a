// The player moves through the time of a run: it plays, pauses, steps and seeks.

/** @import { Time } from "./protocol.js" */
import { ask, demand, say } from "./session.js";
import { changed, isLive, notify, state, toured } from "./state.js";
import { moment } from "./words.js";

/** How far the clock may run ahead of the engine, in real seconds: a slow engine slows it. */
const LEAD = 0.2;
const POLL_MS = 500;

/** @type {{ until: Time, pace: number | undefined }} */
let plan = { until: Infinity, pace: undefined };
let animation = 0;
let asking = false;
/** @type {Time | null} */
let wanted = null;
let seeking = false;
let unreachable = false;
let onTick = () => {};

/**
 * Sets what draws the things that move between two frames.
 * @param {() => void} listener
 */
export function onMotion(listener) {
  onTick = listener;
}

/**
 * @param {Time} [until]
 * @param {number} [pace] instead of the chosen one
 */
export function play(until = Infinity, pace) {
  if (!state.frame || isLive()) return;
  const last = state.hello?.engine === "recording" ? Math.floor(state.frame.end) : Infinity;
  plan = { until: Math.min(until, last, endOfStop()), pace };
  cancelAnimationFrame(animation);
  changed({ playing: true });
  animation = requestAnimationFrame((now) => tick(now, now));
}

/** Returns the time at which playing must end, so that a talk does not run past its caption. */
function endOfStop() {
  const { stop, tape } = state;
  const isOwn = stop !== null && !tape.orders.some(({ typed }) => typed);
  return (isOwn ? tape.captions[stop]?.to : undefined) ?? Infinity;
}

export function pause() {
  cancelAnimationFrame(animation);
  if (state.playing) changed({ playing: false, clock: state.frame?.now ?? 0 });
}

export function toggle() {
  if (state.playing) pause();
  else if ((state.frame?.now ?? 0) < endOfStop()) play();
  else void seek(state.tape.captions[state.stop ?? 0]?.from ?? 0).then(() => play());
}

/**
 * @param {number} before
 * @param {number} now
 */
function tick(before, now) {
  const { frame } = state;
  if (!state.playing || !frame) return;
  if (frame.now >= plan.until) return pause();
  const pace = plan.pace ?? state.pace;
  const furthest = Math.min(plan.until, frame.now + Math.max(2, LEAD * 1000 * pace));
  state.clock = Math.min(state.clock + (now - before) * pace, furthest);
  // Behind another request, this one would go to a moment that is out of date by then.
  if (!asking && state.waiting === 0 && Math.floor(state.clock) > frame.now) {
    void advance(Math.floor(state.clock));
  }
  onTick();
  animation = requestAnimationFrame((next) => tick(now, next));
}

/** @param {Time} to */
async function advance(to) {
  const broken = violations();
  asking = true;
  const { error, output } = await demand({ op: "play", to });
  asking = false;
  const failure = output?.find(({ kind }) => kind === "error");
  if (failure) notify(failure.text, true);
  if (error || failure || violations() > broken) pause();
}

function violations() {
  return state.frame?.lamps.filter((lamp) => lamp.violation).length ?? 0;
}

/**
 * Goes to a moment. If several are requested while the engine is busy, only the last is visited.
 * @param {Time} at
 */
export async function seek(at) {
  pause();
  wanted = Math.max(0, Math.min(Math.round(at), endOfStop()));
  if (wanted < (state.frame?.now ?? 0)) toured("back");
  if (seeking) return;
  seeking = true;
  while (wanted !== null) {
    /** @type {Time} */
    const at = wanted;
    await demand({ op: "goto", at });
    if (wanted === at) wanted = null;
  }
  seeking = false;
  changed();
}

/** Where the handle of the tape belongs: it does not wait for the engine. */
export function destination() {
  return wanted ?? state.clock;
}

/**
 * Goes to a moment, and shows the command for that in the prompt.
 * @param {Time} at
 */
export function goTo(at) {
  say({ kind: "line", text: `goto ${moment(at)}` });
  return seek(at);
}

/**
 * @param {"message" | "event"} by
 * @param {boolean} [back]
 */
export async function step(by, back = false) {
  pause();
  if (!back) say({ kind: "line", text: by === "event" ? "step event" : "step" });
  const { frame } = await demand({ op: "step", by, back });
  if (frame && state.stop !== null && frame.now >= endOfStop()) {
    await demand({ op: "stop", stop: state.stop, end: true });
  }
  if (!back || !frame) return;
  say({ kind: "line", text: `goto ${moment(frame.now)}` });
  toured("back");
}

/** Keeps showing a real cluster as it is now, also after it could not be reached. */
export async function followCluster() {
  if (!document.hidden) {
    const { error } = await ask({ op: "frame" });
    if (error) notify(error, true);
    else if (unreachable) changed({ notice: null });
    unreachable = error !== undefined;
  }
  setTimeout(followCluster, POLL_MS);
}
