// The fragment of the URL says what is shown, as in `#files?folder=media/&file=media/a.png`, so that
// Back and reloading work.

import { parameters } from "./api.js";

/** @typedef {ReturnType<typeof here>} Place */

export function here() {
  const [tab, ...rest] = location.hash.slice(1).split("?");
  const query = new URLSearchParams(rest.join("?"));
  return {
    tab: tab || "files",
    folder: (query.get("folder") ?? "").replace(/[^/]$/, "$&/"),
    search: query.get("search") ?? "",
    after: query.get("after") ?? "",
    file: query.get("file") ?? "",
    point: query.get("point") ?? "",
  };
}

/** @param {Partial<Place>} place */
export function href({ tab = "files", ...query }) {
  return `#${tab}${parameters(query)}`;
}

/**
 * Changes a part of the place, without a new entry in the history.
 * @param {Partial<Place>} change
 */
export function amend(change) {
  history.replaceState(null, "", href({ ...here(), ...change }));
  dispatchEvent(new Event("hashchange"));
}
