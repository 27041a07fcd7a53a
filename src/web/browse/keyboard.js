// These shortcuts save presses of Tab: `/` searches, the arrows move among the rows, and Escape
// closes the preview.

import { amend, here } from "./place.js";

/** @param {KeyboardEvent} event */
export function handleKey(event) {
  const { key, target } = event;
  if (event.ctrlKey || event.metaKey || event.altKey || document.querySelector("dialog[open]"))
    return;
  if (!(target instanceof Element)) return;
  const search = document.getElementById("search");
  const row = target.closest("tbody tr");
  let next;
  if (key === "Escape" && here().file) amend({ file: "" });
  else if (key === "/" && target !== search) next = search;
  else if (key === "ArrowUp" && row)
    next = row.previousElementSibling?.querySelector("a") ?? search;
  else if (key === "ArrowDown" && !target.closest("#preview")) {
    next = (row ? row.nextElementSibling : document.querySelector("tbody"))?.querySelector("a");
  }
  if (!next) return;
  event.preventDefault();
  next.focus();
}
