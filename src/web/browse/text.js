// Words numbers, times and names for people.

const UNITS = ["B", "KiB", "MiB", "GiB", "TiB", "PiB"];
const TIME = new Intl.DateTimeFormat(undefined, { dateStyle: "medium", timeStyle: "short" });
const UNSEEN = /(?![\t\n\r])[\p{Cc}\p{Bidi_Control}\u200b\u2028\u2029\u2060\ufeff]/gu;

/**
 * Spells out the characters with which a text could reorder itself, or pass for another.
 * @param {string} text
 */
export function visible(text) {
  return text.replace(UNSEEN, (character) => `\\u{${character.charCodeAt(0).toString(16)}}`);
}

/** @param {number} bytes */
export function size(bytes) {
  const power = Math.max(
    0,
    UNITS.findLastIndex((_, power) => bytes >= 1024 ** power),
  );
  return `${Number((bytes / 1024 ** power).toFixed(1))}\u00a0${UNITS[power]}`;
}

/**
 * Reads a size such as `50 GiB` or `2MB`. An empty text is 0.
 * @param {string} text
 */
export function parseSize(text) {
  const [, number, letter = "B", binary] =
    /^([\d.]+)\s*(?:([KMGTP])(I)?B|B)?$/.exec(text.trim().toUpperCase() || "0") ?? [];
  const bytes = Math.ceil(Number(number) * (binary ? 1024 : 1000) ** "BKMGTP".indexOf(letter));
  if (!Number.isSafeInteger(bytes)) throw new Error(`\`${text}\` is not a size such as 50 GiB.`);
  return bytes;
}

/**
 * Reads a prefix as `jangada bucket set` does, except that an empty one stands for all files.
 * @param {string} text
 */
export function parsePrefix(text) {
  const prefix = text.replace(/\*$/, "");
  if (prefix.startsWith("/") || prefix.includes("*") || text.trim().toLowerCase() === "none")
    throw new Error("Write a prefix such as avatars/, or * for all files.");
  return prefix;
}

/**
 * Returns an origin as browsers send it: in lower case, without a path or the usual port.
 * @param {string} text
 */
export function parseOrigin(text) {
  const origin = text.replace(/\/+$/, "").toLowerCase();
  if (origin !== "*" && !/^[^/]+:\/\/[^/]+$/.test(origin))
    throw new Error(`Write “${text}” in the form https://app.example.org.`);
  return origin.replace(origin.startsWith("https:") ? /:443$/ : /:80$/, "");
}

/**
 * @param {number} number
 * @param {string} one
 */
export function count(number, one, many = `${one}s`) {
  return `${number.toLocaleString("en")} ${number === 1 ? one : many}`;
}

/** @param {string | number} [time] as in RFC 3339, or in seconds of Unix time */
export function when(time = "") {
  const date = new Date(typeof time === "number" ? time * 1000 : time);
  return Number.isNaN(date.getTime()) ? String(time) : TIME.format(date);
}

/** @param {string} text a list with commas or spaces */
export function words(text) {
  return text.split(/[\s,]+/).filter(Boolean);
}

/** @param {Record<string, string>} [tags] */
export function pairs(tags = {}) {
  return Object.entries(tags).map(([key, value]) => `${key} = ${value}`);
}
