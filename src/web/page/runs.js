// This module opens runs of a cluster, and shares them as links and as files.

/** @import { Source } from "./fragment.js" */
/** @import { LessonFile, Output } from "./protocol.js" */
import { decode, encode, encodeLesson, encodeTalk, tooLong } from "./fragment.js";
import { recallWork, tell } from "./lessons.js";
import { pause, play, seek } from "./player.js";
import { demand } from "./session.js";
import {
  changed,
  isExercise,
  isSandbox,
  lesson,
  notify,
  reducedMotion,
  state,
  toured,
} from "./state.js";
import { beginTalk } from "./talk.js";
import { decodeText } from "./text.js";

/** How long before the first timeout a new cluster is shown. */
const PRELUDE = 20;

/**
 * @param {Source & { seed?: number }} source
 * @returns {Promise<boolean>} whether it is open
 */
export async function open(source) {
  pause();
  changed({ sheet: null });
  const { error, output } = await demand({ op: "open", ...source });
  if (error) return false;
  if (source.text === undefined) await recallWork();
  warn(output);
  for (const box of document.querySelectorAll("html, main, #lessonPanel")) box.scrollTop = 0;
  if (source.lesson) toured("lesson");
  changed({ tour: null });
  return true;
}

/**
 * Opens a new cluster just before its first election, and lets it run. An exercise opens at its
 * first mistake, if it has one.
 * @param {Source & { seed?: number }} [source]
 */
export async function openFresh(source = {}) {
  if (!(await open(source)) || !state.frame || !isSandbox() || state.frame.lesson) return;
  const mistake = isExercise() && state.tape.marks.find(({ kind }) => kind === "violation");
  if (mistake) return seek(mistake.at);
  const timeouts = state.frame.servers.map((server) => server.timer?.due ?? Infinity);
  const orders = state.tape.orders.map(({ at, acts }) => (acts && at ? at : Infinity));
  const first = Math.min(...timeouts, ...orders);
  if (Number.isFinite(first)) await seek(first - PRELUDE);
  if (!reducedMotion.matches) play();
}

/** @param {string} example */
export async function openTalk(example) {
  if (await open({ example })) await beginTalk();
}

/**
 * @param {string} link
 * @returns {Promise<boolean>} whether it names a run, and that is open
 */
export async function openLink(link) {
  try {
    const named = await decode(link, limit());
    if (named?.own && (await demand({ op: "add_lesson", ...named.own })).error) return false;
    if (!named || !(await open(named.source))) return false;
    if (named.stop !== undefined) await beginTalk(named.stop);
    return true;
  } catch (error) {
    changed({ sheet: null });
    notify(/** @type {Error} */ (error).message, true);
    return false;
  }
}

/** @param {File} file */
export async function openFile(file) {
  changed({ sheet: null });
  if (file.size > limit()) return notify(tooLong(file.name, limit()), true);
  try {
    const text = decodeText(new Uint8Array(await file.arrayBuffer()));
    const name = file.name.replace(/(.)\.[^.]*$/, "$1");
    const isLesson = /\.lesson$/i.test(file.name) || /^==\s*\w/m.test(text);
    await (isLesson ? openLesson({ name, text }) : openScenario(text));
  } catch {
    notify(`${file.name} cannot be read. A scenario or a lesson is a file of text.`, true);
  }
}

/**
 * Opens a scenario. If it is the work on a lesson, the page shows the graded attempt with its
 * verdict, and not what was tried later.
 * @param {string} text
 */
async function openScenario(text) {
  const current = lesson();
  // A file that has only moves counts as work on the lesson that is open.
  const isBare = current && !/^\s*((# )?lesson|servers) /m.test(text);
  const isOpen = isBare && (await open({ text: `# lesson ${current.name}\n${text}` }));
  if (!isOpen && !(await open({ text: text.replace(/^#> .*/gm, "") }))) return;
  if (!state.frame?.lesson) return;
  changed({ foreign: true });
  await seek(state.frame.end);
  await tell("check");
}

/** @param {LessonFile} file */
async function openLesson(file) {
  const { error, output } = await demand({ op: "add_lesson", ...file });
  if (!error && (await open({ lesson: file.name }))) warn(output);
}

/**
 * Shows the author of a file what is wrong with it, although it has opened.
 * @param {Output[]} [output]
 */
function warn(output = []) {
  const errors = output.filter(({ kind }) => kind === "error");
  if (errors.length > 0) notify(errors.map(({ text }) => text).join("\n"), true);
}

/**
 * Returns the current lesson if a teacher has written it, either whole or in its exam version.
 * @param {"file" | "exam"} version
 */
export function ownLesson(version) {
  const current = lesson();
  const text = current?.[version];
  return text ? { name: current.name, text } : undefined;
}

/**
 * Returns the fragment of a link to the teacher's lesson, without any work on it.
 * @param {"file" | "exam"} version
 */
export async function lessonFragment(version) {
  const own = ownLesson(version);
  return own && encodeLesson(own);
}

function limit() {
  return state.hello?.limits.scriptBytes ?? 0;
}

/** The run and the present moment or stop, as the fragment of a URL. */
export async function fragment(request = demand) {
  const { script } = await request({ op: "script" });
  const { stop, tape, hello } = state;
  if (stop === null || !script?.talk) return script && encode(script, ownLesson("file"));
  const known = hello?.talks.concat(hello.examples).find(({ name }) => name === tape.title);
  const isKnown = known && known.name !== hello?.subject;
  return isKnown ? `#talk=${known.name}&stop=${stop + 1}` : encodeTalk(script.talk, stop);
}

/** Saves the run as a scenario; that of a lesson is what a student hands in. */
export async function save() {
  const passes = () => state.frame?.lesson?.verdict?.passed;
  if (state.frame?.lesson && !passes()) {
    await tell("check");
    if (!passes() && !state.notice) notify("The file is saved, but it would not pass.");
  }
  const { script } = await demand({ op: "script" });
  if (!script) return;
  const anchor = document.createElement("a");
  anchor.href = URL.createObjectURL(
    new Blob([script.talk ?? script.text], { type: "application/octet-stream" }),
  );
  anchor.download = `${state.frame?.lesson?.name ?? "run"}.jangada`;
  anchor.click();
  setTimeout(() => URL.revokeObjectURL(anchor.href), 60_000);
}
