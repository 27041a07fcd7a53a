// The tabs switch between the state diagram, Raft's rules, the network, files, locks, events and
// "why?".

/** @import { Child } from "../dom.js" */
/** @import { Frame } from "../protocol.js" */
/** @import { Tab } from "../state.js" */
import { byId, h } from "../dom.js";
import { shownPanel } from "../panel.js";
import { changed, isExercise, state } from "../state.js";
import { button } from "./controls.js";
import { events } from "./tab-events.js";
import { files } from "./tab-files.js";
import { locks } from "./tab-locks.js";
import { network } from "./tab-network.js";
import { output } from "./tab-output.js";
import { roles } from "./tab-roles.js";
import { rules } from "./tab-rules.js";
import { why } from "./tab-why.js";
import { talkPanel } from "./talk-panel.js";

/** @type {{ id: Tab, label: string, view: (frame: Frame) => Child, not?: string[] }[]} */
const TABS = [
  { id: "output", label: "Output", view: output, not: ["sandbox", "cluster", "recording"] },
  { id: "roles", label: "Roles", view: roles },
  { id: "rules", label: "Rules", view: rules, not: ["cluster"] },
  { id: "network", label: "Network", view: network },
  { id: "files", label: "Files", view: files, not: ["recording", "exercise"] },
  { id: "locks", label: "Locks", view: locks, not: ["cluster", "recording", "exercise"] },
  { id: "events", label: "Events", view: events },
  { id: "why", label: "Causes", view: why },
];

/** @param {Frame} frame */
export function tabs(frame) {
  const panel = shownPanel();
  if (panel) return talkPanel(panel, frame);
  const kind = isExercise() ? "exercise" : (state.hello?.engine ?? "");
  const shown = TABS.filter(({ not }) => !not?.includes(kind));
  const current = shown.findIndex(({ id }) => id === state.tab);
  /** @param {KeyboardEvent} event */
  const onkeydown = (event) => {
    const direction = { ArrowLeft: -1, ArrowRight: 1 }[event.key];
    const next = direction && shown.at((current + direction) % shown.length);
    if (!next) return;
    event.preventDefault();
    choose(next.id);
    document.getElementById(`tab-${next.id}`)?.focus();
  };
  return [
    h(
      "div",
      { role: "tablist", onkeydown },
      shown.map(({ id, label }) =>
        button(label, () => choose(id), {
          id: `tab-${id}`,
          role: "tab",
          "aria-selected": id === state.tab,
          tabindex: id === state.tab ? 0 : -1,
        }),
      ),
    ),
    h(
      "div.stack",
      { key: state.tab, role: "tabpanel", tabindex: 0, "aria-labelledby": `tab-${state.tab}` },
      shown[current]?.view(frame),
    ),
  ];
}

/** @param {Tab} tab */
function choose(tab) {
  changed({ tab });
  queueMicrotask(() => byId("tabs").scrollIntoView({ block: "nearest" }));
}
