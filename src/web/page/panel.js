// The panel of a talk: the one that the stop names, unless the presenter has chosen another.

import { changed, onChange, panel, state } from "./state.js";

/** @type {Record<string, string>} */
export const PANELS = {
  logs: "Logs",
  ring: "Ring alone",
  roles: "Roles",
  terms: "Terms",
  rules: "Rules",
  network: "Network",
  files: "Files",
  locks: "Locks",
  events: "Events",
  lamps: "Properties",
};

/** @type {{ name: string, stop: number | null } | null} */
let chosen = null;

/** A choice lasts for one stop. */
export function followStops() {
  onChange(() => {
    if (chosen?.stop !== state.stop) chosen = null;
  });
}

/** `null` outside a talk. */
export function shownPanel() {
  return chosen?.stop === state.stop ? chosen.name : panel();
}

/** @param {string} name */
export function choosePanel(name) {
  chosen = { name, stop: state.stop };
  changed();
}

export function nextPanel() {
  const names = Object.keys(PANELS);
  choosePanel(names[names.indexOf(shownPanel() ?? "") + 1] ?? "logs");
}
