// The buttons under the ring of servers offer the most common orders, and suggest a newcomer's next
// step.

/** @import { Frame } from "../protocol.js" */
import { classes, h } from "../dom.js";
import { changed, isExercise, state } from "../state.js";
import { askAnything, endDetour } from "../why.js";
import { latestFile } from "./card-client.js";
import { button, icon, iconButton, orderButton } from "./controls.js";

const TOUR = {
  crash: "Once a server leads, crash it, and watch the others.",
  back: "Watch the election. Then drag the tape’s handle back in time.",
  why: "Ask “Why?”, and see which order caused it.",
  lesson: "Click any server, link or message. Or take a lesson.",
};

/** @param {Frame} frame */
export function moves(frame) {
  const { leader, servers, links, calls } = frame;
  const down = servers.filter(({ role }) => role === null).map(({ id }) => id);
  const next = Math.max(0, ...servers.map(({ id }) => id)) + 1;
  const needsLeader = { disabled: leader === null };
  const write = `& write ${latestFile(frame)} "note ${(calls.at(-1)?.id ?? 0) + 1}"`;
  return [
    h(
      "div.row",
      { role: "group", "aria-label": "Moves" },
      orderButton([icon("crash"), "Crash the leader"], `crash ${leader ?? "leader"}`, {
        ...needsLeader,
        key: "crash",
        class: classes({ primary: true, suggested: state.tour === "crash" && leader !== null }),
      }),
      orderButton([icon("write"), "Write"], write, { key: "write" }),
      isExercise() &&
        orderButton(
          [icon("write"), "Send a command"],
          `request ${leader ?? "leader"}`,
          needsLeader,
        ),
      links.some(({ cut }) => cut)
        ? orderButton([icon("heal"), "Heal the links"], "heal")
        : orderButton(
            [icon("split"), "Cut it off"],
            `partition ${leader ?? "leader"}`,
            needsLeader,
          ),
      down.length > 0
        ? orderButton([icon("recover"), "Recover"], `recover ${down.join()}`)
        : orderButton([icon("add"), "Add a server"], `add ${next}`, needsLeader),
      button("Why?", askAnything, {
        key: "why",
        class: classes({ suggested: state.tour === "why" }),
      }),
    ),
    state.detour ? detour(state.detour.without) : state.tour && tour(state.tour),
  ];
}

/** @param {keyof typeof TOUR} step */
function tour(step) {
  const steps = Object.keys(TOUR);
  return h(
    "p.tour",
    {},
    h("b", {}, `${steps.indexOf(step) + 1} of ${steps.length}`),
    TOUR[step],
    iconButton("close", "End the tour", () => changed({ tour: null })),
  );
}

/** @param {string[]} without */
function detour(without) {
  return h(
    "p.tour",
    {},
    "This is the run without",
    without.map((line) => h("code", {}, line)),
    button("Back to the real run", endDetour),
  );
}
