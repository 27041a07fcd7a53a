// The focus goes into a new preview, back to its file afterwards, and is never left nowhere. When its
// row is renamed or deleted, it goes to the row that takes its place.

import { byId } from "../page/dom.js";

/** @type {string | undefined} */
let previewed;
/** @type {{ row: Element, body: Element, above: Element[] } | undefined} The row last used. */
let last;

/** @param {Element | null | undefined} element */
export function rememberRow(element) {
  const row = element?.closest("#preview")
    ? document.querySelector("tr.current")
    : element?.closest(".listing tbody tr");
  if (!row?.parentElement) return;
  const rows = [...row.parentElement.children];
  last = { row, body: row.parentElement, above: rows.slice(0, rows.indexOf(row)) };
}

/** @param {Element | null} focused what had the focus before the page was drawn */
export function placeFocus(focused) {
  if (document.querySelector("dialog[open]")) return;
  rememberRow(last?.row);
  const preview = document.getElementById("preview");
  // A dialog cannot give the focus back to a row that went while it was open.
  const isLost = focused === document.body ? last && !last.row.isConnected : !focused?.isConnected;
  if (preview && preview.dataset.name !== previewed) preview.focus();
  else if (isLost) {
    const link = successor()?.querySelector("a");
    last = undefined;
    (link ?? byId("view")).focus({ preventScroll: !link || !previewed });
  }
  previewed = preview?.dataset.name;
}

function successor() {
  if (!last?.body.isConnected) return undefined;
  const above = last.above.findLast((row) => row.isConnected);
  return above ? (above.nextElementSibling ?? above) : last.body.firstElementChild;
}
