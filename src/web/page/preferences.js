// What this browser remembers. It may refuse to, as in a private window: then nothing is remembered.

/** @typedef {"theme" | "address" | "solved" | `solved-${string}` | `work-${string}`} Name */

/** @type {Map<Name, string>} */
const known = new Map();

/** @param {Name} name */
export function recall(name) {
  try {
    return known.get(name) ?? localStorage.getItem(`jangada-${name}`) ?? "";
  } catch {
    return "";
  }
}

/**
 * @param {Name} name
 * @param {string} value
 */
export function remember(name, value) {
  known.set(name, value);
  try {
    localStorage.setItem(`jangada-${name}`, value);
  } catch {
    // It lasts as long as the page, then.
  }
}
