// These shortcuts save presses of Tab: `/` searches, the arrows move among the rows or their
// previews, and Escape closes the preview.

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
  else if (/^Arrow(Up|Down)$/.test(key) && target.closest("#preview")) {
    // The text of a file needs the arrows to scroll.
    if (target.matches("pre")) return;
    event.preventDefault();
    previewNeighbour(key === "ArrowUp" ? -1 : 1);
  } else if (key === "ArrowUp" && row)
    next = row.previousElementSibling?.querySelector("a") ?? search;
  else if (key === "ArrowDown") {
    next = (row ? row.nextElementSibling : document.querySelector("tbody"))?.querySelector("a");
  }
  if (!next) return;
  event.preventDefault();
  next.focus();
}

/** @param {number} step */
function previewNeighbour(step) {
  const names = [...document.querySelectorAll("tr")].flatMap((row) => row.dataset.file ?? []);
  const file = names[names.indexOf(here().file) + step];
  if (file) amend({ file });
}
