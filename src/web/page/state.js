// The state holds all that the page knows. Actions change it and call `changed`; views only read
// it.

/** @import { Files, Frame, Happening, Hello, Question, Script, Tape, Time, Why } from "./protocol.js" */

/**
 * What a card is open for.
 * @typedef {{ kind: "server", id: number }
 *   | { kind: "link", from: number, to: number }
 *   | { kind: "message", number: number }
 *   | { kind: "entry", index: number }
 *   | { kind: "lamp", id: string }
 *   | { kind: "client", server?: number }} Selection
 */
/** @typedef {"output" | "roles" | "rules" | "network" | "files" | "locks" | "events" | "why"} Tab */
/** @typedef {"lessons" | "talks" | "runs" | "share" | "help"} Sheet */
/** @typedef {{ kind: "line" | "result" | "notice" | "step" | "error", text: string }} Said */

export const state = {
  hello: /** @type {Hello | null} */ (null),
  frame: /** @type {Frame | null} */ (null),
  tape: /** @type {Tape} */ ({ title: null, terms: [], orders: [], marks: [], captions: [] }),
  /** The moment on screen: while playing, it runs between the frames. */
  clock: 0,
  playing: false,
  /** The seconds that pass in the cluster for each real second. */
  pace: 1 / 30,
  /** Requests that the engine has not answered. */
  waiting: 0,
  /** The notable happenings that were played, oldest first. */
  story: /** @type {Happening[]} */ ([]),
  /** The lines of the prompt and their output. */
  transcript: /** @type {Said[]} */ ([]),
  transcriptOpen: false,
  selection: /** @type {Selection | null} */ (null),
  tab: /** @type {Tab} */ ("roles"),
  sheet: /** @type {Sheet | null} */ (null),
  filesOf: 1,
  /** The files of the chosen server, or the reason why it shows none. */
  files: /** @type {Files | string | null} */ (null),
  /** The fragment of the link that is being shared. */
  shared: "",
  why: /** @type {Why | null} */ (null),
  /** The last moment at which there was something to ask. */
  doubts: /** @type {{ at: Time, questions: Question[] } | null} */ (null),
  /** The real run, while the one without some causes is shown. */
  detour: /** @type {{ from: Script, without: string[] } | null} */ (null),
  /** Whether the run came as a file or with its verdict, and so may be the work of somebody else. */
  foreign: false,
  /** Whether a lesson's moves are shown on the right code. */
  mended: false,
  /** The current stop of a talk, or `null` outside a talk. */
  stop: /** @type {number | null} */ (null),
  /** What a newcomer might try next. */
  tour: /** @type {"crash" | "back" | "why" | "lesson" | null} */ (null),
  notice: /** @type {{ text: string, error: boolean } | null} */ (null),
};

/** @type {(() => void)[]} */
const listeners = [];
let due = false;

/** @param {() => void} listener */
export function onChange(listener) {
  listeners.push(listener);
}

/**
 * Changes the state, and has the page drawn once for all changes of this turn.
 * @param {Partial<typeof state>} [change]
 */
export function changed(change) {
  Object.assign(state, change);
  if (due) return;
  due = true;
  queueMicrotask(() => {
    due = false;
    for (const listener of listeners) listener();
  });
}

/**
 * @param {string} text
 * @param {boolean} [error]
 */
export function notify(text, error = false) {
  changed({ notice: { text, error } });
}

/**
 * Moves the tour on, if it was waiting for this.
 * @param {"crash" | "back" | "why" | "lesson"} done
 */
export function toured(done) {
  const next = /** @type {const} */ ({ crash: "back", back: "why", why: "lesson", lesson: null });
  if (state.tour === done) changed({ tour: next[done] });
}

export function isSandbox() {
  return state.hello?.engine === "sandbox";
}

/** Whether the servers run a student's program. */
export function isExercise() {
  return state.hello?.exercise ?? false;
}

export function isLive() {
  return state.hello?.engine === "cluster";
}

/** The lesson under way. */
export function lesson() {
  const name = state.frame?.lesson?.name;
  return state.hello?.lessons.find((lesson) => lesson.name === name);
}

/**
 * Whether orders with this keyword can be given now.
 * @param {string} keyword
 */
export function allows(keyword) {
  if (isExercise())
    return !["add", "remove", "snapshot", "write", "append", "cat"].includes(keyword);
  return isSandbox() && (lesson()?.allowed.includes(keyword) ?? true);
}

export const reducedMotion = matchMedia("(prefers-reduced-motion: reduce)");

/** The panel that the present stop of a talk shows beside the ring; `null` outside a talk. */
export function panel() {
  return state.stop === null ? null : (state.tape.captions[state.stop]?.panel ?? "logs");
}
