// In place of the tabs, a talk shows a single panel, large and without its controls.

/** @import { Child } from "../dom.js" */
/** @import { Frame } from "../protocol.js" */
import { h } from "../dom.js";
import { PANELS } from "../panel.js";
import { properties } from "./lamps.js";
import { events } from "./tab-events.js";
import { copies } from "./tab-files.js";
import { locks } from "./tab-locks.js";
import { traffic } from "./tab-network.js";
import { largeRoles } from "./tab-roles.js";
import { firedRule } from "./tab-rules.js";
import { terms } from "./terms.js";

/** @type {Record<string, (frame: Frame) => Child>} */
const VIEWS = {
  roles: largeRoles,
  terms,
  rules: firedRule,
  network: traffic,
  files: copies,
  locks,
  events: (frame) => events(frame, 5),
  lamps: properties,
};

/**
 * @param {string} name
 * @param {Frame} frame
 */
export function talkPanel(name, frame) {
  const [view, title] = [VIEWS[name], PANELS[name]];
  const group = { key: name, tabindex: 0, role: "group", "aria-label": title };
  return view && [h("h2", {}, title), h("div.stack.scrolls.large", group, view(frame))];
}
