// The header has the tabs, the roles of the token, and the switch between light and dark.

import { h } from "../../page/dom.js";
import { recall, remember } from "../../page/preferences.js";
import { here, href } from "../place.js";
import { may, redraw, state } from "../state.js";
import { iconButton } from "../widgets.js";
import { TABS, tabOf } from "./tabs.js";

export function header() {
  const current = tabOf(here()).tab;
  const links = TABS.filter(({ role }) => may(role)).map(({ tab, title }) =>
    h("a", { key: tab, href: href({ tab }), "aria-current": tab === current && "page" }, title),
  );
  const sail = h("path.sail", { d: "M8 17C7 11 8 6 11 2c4 3 8 8 10 13z" });
  const hull = h("path", { d: "M3 19h18l-2 3H5z" });
  return [
    h("h1", {}, h("svg", { viewBox: "0 0 24 24", "aria-hidden": true }, sail, hull), "jangada"),
    h("nav", { "aria-label": "Views" }, links),
    h("small", {}, state.overview && `Roles: ${state.overview.roles.join(", ")}`),
    iconButton("theme", "Switch between light and dark", switchTheme),
  ];
}

function switchTheme() {
  const usual = matchMedia("(prefers-color-scheme: dark)").matches ? "dark" : "light";
  remember("theme", (recall("theme") || usual) === "dark" ? "light" : "dark");
  redraw();
}
