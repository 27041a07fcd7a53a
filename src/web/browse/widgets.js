// The views and the dialogs share these icons, buttons and tables.

/** @import { Child, Properties } from "../page/dom.js" */
import { h } from "../page/dom.js";
import { visible } from "./text.js";

const ICONS = {
  add: "M12 5v14M5 12h14",
  check: "M5 13l4 4 10-10",
  close: "M6 6l12 12M18 6L6 18",
  delete: "M4 7h16M9 7V4h6v3M6 7l1 13h10l1-13",
  file: "M6 3h8l4 4v14H6zM13 3v5h5",
  folder: "M3 5h6l2 3h10v11H3z",
  lock: "M5 11h14v9H5zM8 11V8a4 4 0 0 1 8 0v3",
  rename: "M4 20l1-4L16 5l3 3L8 19z",
  theme: "M12 4a8 8 0 1 0 0 16 8 8 0 0 0 0-16v16M12 8h4M12 12h6M12 16h4",
  upload: "M12 15V4M8 8l4-4 4 4M5 20h14",
};

/** @param {keyof typeof ICONS} name */
export function icon(name) {
  return h(
    `svg.icon.${name}`,
    { viewBox: "0 0 24 24", "aria-hidden": true },
    h("path", { d: ICONS[name] }),
  );
}

/**
 * @param {Child} label
 * @param {(event: any) => unknown} onclick
 * @param {Properties} [properties]
 */
export function button(label, onclick, properties) {
  // The key keeps a focused button from turning into its neighbour when that comes or goes.
  const key = [label].flat().find((part) => typeof part === "string");
  return h("button", { type: "button", key, onclick, ...properties }, label);
}

/**
 * @param {keyof typeof ICONS} name
 * @param {string} label
 * @param {() => unknown} onclick
 */
export function iconButton(name, label, onclick) {
  return button(icon(name), onclick, {
    class: "round",
    "aria-label": visible(label),
    title: visible(label),
  });
}

/**
 * Shows a text from the store so that it cannot affect what is around it.
 * @param {string} text
 */
export function stored(text) {
  return h("bdi", { dir: "ltr" }, visible(text));
}

/**
 * Shows a message, with what it has between backticks as code.
 * @param {string} text
 */
export function sentence(text) {
  const parts = visible(text).split(/`([^`]*)`/);
  return h(
    "p",
    {},
    parts.map((part, place) => (place % 2 ? h("code", {}, part) : part)),
  );
}

/**
 * @param {string} title
 * @param {string} summary
 * @param {Child} [action]
 */
export function heading(title, summary, action) {
  return h(
    "div.heading",
    { key: title },
    h("div", {}, h("h2", {}, title), h("p.quiet", {}, summary)),
    action,
  );
}

/**
 * Lists the facts that have a value.
 * @param {Record<string, string | string[] | undefined>} all
 */
export function facts(all) {
  const fact = (/** @type {string} */ key) => {
    const text = [all[key]].flat().join("\n");
    return text && [h("dt", { key }, key), h("dd", { key }, stored(text))];
  };
  return h("dl.facts", {}, Object.keys(all).map(fact));
}

/**
 * Returns a table whose rows become cards on a phone.
 * @param {string[]} titles
 * @param {{ key: string | number, cells: Child[] }[]} rows
 * @param {string} empty what to say if there are no rows
 */
export function table(titles, rows, empty) {
  if (rows.length === 0) return h("p.card.empty", {}, empty);
  const head = titles.map((title) => h("th", {}, title || h("span.sr", {}, "Actions")));
  const body = rows.map(({ key, cells }) =>
    h(
      "tr",
      { key },
      cells.map((cell, place) => h("td", { "data-title": titles[place] }, cell)),
    ),
  );
  return h("table.card.records", {}, h("thead", {}, h("tr", {}, head)), h("tbody", {}, body));
}
