// Starts the page, and draws it whenever the state has changed.

/** @import { Frame } from "./protocol.js" */
import { followAddress } from "./address.js";
import { byId, render } from "./dom.js";
import { followFiles } from "./files.js";
import { onKey } from "./keys.js";
import { followLessons } from "./lessons.js";
import { followStops, shownPanel } from "./panel.js";
import { followCluster, onMotion } from "./player.js";
import { recall } from "./preferences.js";
import { openFile, openFresh, openLink } from "./runs.js";
import { deselect, placeCard } from "./selection.js";
import { demand } from "./session.js";
import { changed, isExercise, isLive, isSandbox, notify, onChange, state } from "./state.js";
import { caption } from "./views/caption.js";
import { card } from "./views/card.js";
import { header, notice } from "./views/header.js";
import { headline } from "./views/headline.js";
import { lamps } from "./views/lamps.js";
import { lessonPanel } from "./views/lesson.js";
import { logs, revealFrontier } from "./views/logs.js";
import { moves } from "./views/moves.js";
import { prompt } from "./views/prompt.js";
import { ring } from "./views/ring.js";
import { sheet } from "./views/sheet.js";
import { tabs } from "./views/tabs.js";
import { tape } from "./views/tape.js";
import { transport } from "./views/transport.js";

const dialog = /** @type {HTMLDialogElement} */ (byId("sheet"));

function draw() {
  const { frame } = state;
  const { dataset } = document.documentElement;
  dataset.theme = recall("theme");
  dataset.busy = String(state.waiting > 0);
  render(byId("notice"), notice());
  if (!frame) return;
  dataset.engine = state.hello?.engine;
  dataset.mode = state.stop !== null ? "talk" : frame.lesson ? "lesson" : "free";
  dataset.panel = shownPanel() ?? "";
  dataset.tab = state.stop !== null ? "" : state.tab === "why" && state.why ? "answer" : state.tab;
  dataset.now = String(frame.now);
  dataset.fingerprint = frame.fingerprint ?? "";

  const scrolled = [...document.querySelectorAll(".follows")].filter(isAtEnd);
  const parts = {
    header,
    caption,
    lessonPanel,
    moves,
    headline,
    logs,
    lamps,
    tabs,
    transport,
    prompt,
    card,
  };
  for (const [id, view] of Object.entries(parts)) render(byId(id), view(frame));
  drawMotion(frame);
  for (const element of scrolled) element.scrollTop = element.scrollHeight;

  revealFrontier();
  if (state.selection) placeCard();
  render(dialog, sheet(frame));
  if (state.sheet && !dialog.open) dialog.showModal();
  if (!state.sheet && dialog.open) dialog.close();
}

/** @param {Frame} frame */
function drawMotion(frame) {
  render(byId("ring"), ring(frame, byId("ring")));
  render(byId("tape"), tape(frame));
}

/**
 * Keeps a growing box scrolled to its end, unless the reader has scrolled away.
 * @param {Element} box
 */
function isAtEnd(box) {
  return box.scrollHeight - box.scrollTop - box.clientHeight < 8;
}

function listen() {
  onChange(draw);
  followStops();
  followFiles();
  followLessons();
  const redraw = () => state.frame && drawMotion(state.frame);
  onMotion(redraw);
  new ResizeObserver(redraw).observe(byId("ring"));
  addEventListener("keydown", onKey);
  addEventListener("resize", () => changed());
  addEventListener("pointerdown", ({ target }) => {
    if (target instanceof Element && !target.closest("#card, #transport, #tape")) deselect();
  });
  addEventListener("dragover", (event) => isSandbox() && event.preventDefault());
  addEventListener("drop", (event) => {
    const file = event.dataTransfer?.files[0];
    if (!file || !isSandbox()) return;
    event.preventDefault();
    void openFile(file);
  });
  dialog.addEventListener("close", () => dialog.open || changed({ sheet: null }));
  dialog.addEventListener("click", ({ target }) => target === dialog && dialog.close());
}

async function start() {
  listen();
  const { hello } = await demand({ op: "hello" });
  if (!hello) return;
  if (isExercise()) changed({ tab: "output" });
  if (!isSandbox() || !(await openLink(location.hash))) {
    // A link that could not be opened has left its message, which is to outlast the new run.
    const { notice } = state;
    await openFresh({ seed: hello.subject ? undefined : Math.floor(Math.random() * 1e6) });
    changed({
      notice: notice ?? state.notice,
      tour: isSandbox() && !hello.subject ? "crash" : null,
    });
  }
  if (isExercise() && location.hash && !state.notice) {
    notify("This run has your own orders. For the latest failure, delete the address from # on.");
  }
  if (isSandbox()) followAddress();
  if (isLive()) void followCluster();
  document.documentElement.dataset.ready = "true";
}

void start();
