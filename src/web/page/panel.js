// A talk shows one panel beside the ring of servers: the one that its current stop names, unless
// the presenter has chosen another.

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

/** Forgets the presenter's choice of a panel when the talk moves to another stop. */
export function followStops() {
  onChange(() => {
    if (chosen?.stop !== state.stop) chosen = null;
  });
}

/** Returns the name of the panel on screen, or `null` outside a talk. */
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
