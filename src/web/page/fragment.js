// A run is shared as the fragment of a URL: `#run=SCENARIO&at=MILLISECONDS`, with the scenario
// deflated and in base64url. `#example=NAME`, `#talk=NAME` and `#lesson=NAME` name those that the
// page has, and `&stop=N` a stop of the talk. After `lesson=NAME`, `&file=` has the lesson of a
// teacher, like a scenario.

/** @import { LessonFile, Script, Time } from "./protocol.js" */

/** @typedef {{ text?: string, example?: string, lesson?: string, at?: Time }} Source */

const DAMAGED =
  "This link is damaged, or was cut short. Ask for it again, or for the run as a file.";

/**
 * @param {Script} script
 * @param {LessonFile} [own] the lesson of a teacher that it is the work on
 */
export async function encode({ text, at }, own) {
  return `${own ? `${await encodeLesson(own)}&` : "#"}run=${await deflate(text)}&at=${at}`;
}

/**
 * @param {string} scenario
 * @param {number} stop
 */
export async function encodeTalk(scenario, stop) {
  return `#run=${await deflate(scenario)}&stop=${stop + 1}`;
}

/** @param {LessonFile} lesson */
export async function encodeLesson({ name, text }) {
  return `#lesson=${encodeURIComponent(name)}&file=${await deflate(text)}`;
}

/** @param {string} text */
async function deflate(text) {
  const deflated = new Blob([text]).stream().pipeThrough(new CompressionStream("deflate"));
  const bytes = new Uint8Array(await new Response(deflated).arrayBuffer());
  const base64 = btoa(Array.from(bytes, (byte) => String.fromCharCode(byte)).join(""));
  return base64.replaceAll("+", "-").replaceAll("/", "_").replaceAll("=", "");
}

/**
 * Returns what a link or its fragment opens, or `null` if it names nothing.
 * @param {string} link
 * @param {number} limit of the scenario, in bytes
 * @returns {Promise<{ source: Source, own?: LessonFile, stop?: number } | null>}
 */
export async function decode(link, limit) {
  const fields = new URLSearchParams(link.slice(link.indexOf("#") + 1).trim());
  const [run, lesson, talk, time] = ["run", "lesson", "talk", "at"].map((name) => fields.get(name));
  // A talk has the name of this example, too.
  const example = talk ?? fields.get("example")?.replace(/^figure_8$/, "$&.jangada");
  if (time != null && !/^\d{1,12}$/.test(time)) throw new Error(DAMAGED);
  const at = time == null ? undefined : Number(time);
  const file = fields.get("file");
  const own =
    lesson && file != null ? { name: lesson, text: await inflate(file, limit) } : undefined;
  const stop = talk || fields.has("stop") ? Number(fields.get("stop") ?? 1) - 1 : undefined;
  if (run != null) return { source: { text: await inflate(run, limit), at }, own, stop };
  if (lesson) return { source: { lesson }, own };
  return example ? { source: { example, at }, stop } : null;
}

/**
 * Inflates the text of a link, up to a limit: a short link can inflate to a thousand times its
 * size.
 * @param {string} base64
 * @param {number} limit
 */
async function inflate(base64, limit) {
  const chunks = [];
  let size = 0;
  try {
    const binary = atob(base64.replaceAll("-", "+").replaceAll("_", "/"));
    const bytes = Uint8Array.from(binary, (character) => character.charCodeAt(0));
    const stream = new Blob([bytes]).stream().pipeThrough(new DecompressionStream("deflate"));
    const reader = stream.getReader();
    for (let read = await reader.read(); !read.done; read = await reader.read()) {
      size += read.value.length;
      if (size > limit) break;
      chunks.push(read.value);
    }
    await reader.cancel();
  } catch {
    if (size <= limit) throw new Error(DAMAGED);
  }
  if (size > limit) throw new Error(tooLong("The scenario in this link", limit));
  return new Blob(chunks).text();
}

/**
 * @param {string} what
 * @param {number} limit
 */
export function tooLong(what, limit) {
  return `${what} is longer than ${Math.floor(limit / 1024)} KiB, which is the most that the page opens.`;
}
