// Opens runs, and hands them out: as links and as files.

/** @import { Source } from "./fragment.js" */
import { decode, encode, tooLong } from "./fragment.js";
import { pause, play, seek } from "./player.js";
import { demand } from "./session.js";
import { changed, isSandbox, notify, reducedMotion, state, toured } from "./state.js";
import { beginTalk } from "./talk.js";

/** How long before the first timeout a new cluster is shown. */
const PRELUDE = 20;

/**
 * @param {Source & { seed?: number }} source
 * @returns {Promise<boolean>} whether it is open
 */
export async function open(source) {
  pause();
  changed({ sheet: null });
  const { error } = await demand({ op: "open", ...source });
  if (error) return false;
  if (source.lesson) toured("lesson");
  changed({ tour: null });
  return true;
}

/**
 * Opens a new cluster just before its first election, and lets it run.
 * @param {Source & { seed?: number }} [source]
 */
export async function openFresh(source = {}) {
  if (!(await open(source)) || !state.frame || !isSandbox() || state.frame.lesson) return;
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
    if (!named || !(await open(named.source))) return false;
    if (named.talk) await beginTalk();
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
    const bytes = new Uint8Array(await file.arrayBuffer());
    await open({ text: new TextDecoder(encoding(bytes)).decode(bytes) });
  } catch {
    notify(`${file.name} cannot be read. A scenario is a file of text.`, true);
  }
}

/**
 * Some editors and shells of Windows write UTF-16.
 * @param {Uint8Array} bytes
 */
function encoding([first, second]) {
  if (first === 0xff && second === 0xfe) return "utf-16le";
  return first === 0xfe && second === 0xff ? "utf-16be" : "utf-8";
}

function limit() {
  return state.hello?.limits.scriptBytes ?? 0;
}

/** The run and the present moment, as the fragment of a URL. */
export async function fragment() {
  const { script } = await demand({ op: "script" });
  return script && encode(script);
}

/** Saves the run as a scenario; that of a lesson is what a student hands in. */
export async function save() {
  const { script } = await demand({ op: "script" });
  if (!script) return;
  const anchor = document.createElement("a");
  anchor.href = URL.createObjectURL(new Blob([script.text], { type: "application/octet-stream" }));
  anchor.download = `${state.frame?.lesson?.name ?? "run"}.jangada`;
  anchor.click();
  setTimeout(() => URL.revokeObjectURL(anchor.href), 60_000);
}
