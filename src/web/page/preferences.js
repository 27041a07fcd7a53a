// Preferences and the work on lessons are kept in the browser's storage. If the browser refuses, as
// in a private window, they last only as long as the page.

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
    // The browser refuses to store the value, so it lasts only as long as the page.
  }
}
