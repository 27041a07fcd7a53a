// Leads through a list that comes in pages. The API only goes forward, so the way back is remembered.

import { h } from "../../page/dom.js";
import { href } from "../place.js";

/** The most files and folders on a page. */
export const PAGE = 100;
const MAX_REMEMBERED = 1000;

/** @type {Map<string, string>} For the address of a page, where the one before it begins. */
const before = new Map();

/**
 * @param {import("../place.js").Place} place
 * @param {string | number | null | undefined} next
 */
export function pager(place, next) {
  const page = (after = "") => href({ ...place, file: "", after });
  const link = (label = "", after = "") => h("a.button", { href: page(after) }, label);
  if (before.size >= MAX_REMEMBERED) before.clear();
  if (next) before.set(page(String(next)), place.after);
  const previous = before.get(page(place.after));
  return h(
    "nav.row.pager",
    { key: `after ${place.after}`, "aria-label": "Pages" },
    place.after && link("First page"),
    previous != null && link("Previous page", previous),
    next && link("Next page", String(next)),
  );
}
