// Starts the page of `jangada browse`, and draws it. Each tab in `views/` loads its data, and returns
// a function that describes it; `live.js` decides when. `dialogs/` and `uploads/` change the store.

import { byId, render } from "../page/dom.js";
import { recall } from "../page/preferences.js";
import { placeFocus, rememberRow } from "./focus.js";
import { handleKey } from "./keyboard.js";
import { follow } from "./live.js";
import { here } from "./place.js";
import { events, redraw, state } from "./state.js";
import { visible } from "./text.js";
import { acceptDrops } from "./uploads/choose.js";
import { header } from "./views/header.js";
import { tabOf } from "./views/tabs.js";
import { progress } from "./views/uploads.js";
import { sentence } from "./widgets.js";

let frame = 0;

function draw() {
  frame = 0;
  const focused = document.activeElement;
  const pager = document.querySelector(".pager");
  document.title = `${visible(here().folder) || tabOf(here()).title} · jangada`;
  document.documentElement.dataset.theme = recall("theme");
  render(byId("header"), header());
  render(byId("trouble"), state.trouble && sentence(state.trouble));
  render(byId("view"), state.view());
  render(byId("uploads"), progress());

  // Each page of a list has a pager of its own, and is read from its top.
  if (pager && !pager.isConnected) scrollTo(0, 0);

  placeFocus(focused);
}

events.addEventListener("redraw", () => (frame ||= requestAnimationFrame(draw)));
addEventListener("hashchange", follow);
addEventListener("hashchange", redraw);
addEventListener("focusin", () => rememberRow(document.activeElement));
addEventListener("keydown", handleKey);
document.addEventListener("visibilitychange", follow);
acceptDrops();
draw();
follow();
