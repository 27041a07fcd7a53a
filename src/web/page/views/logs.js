// This view shows the logs side by side, as in figure 7 of the Raft paper: a row for each server, a
// box for each entry.

/** @import { Entry, Frame, Log, Server } from "../protocol.js" */
import { classes, h } from "../dom.js";
import { selects } from "../selection.js";
import { isExercise, isLive, state } from "../state.js";
import { names, standing, termClass } from "../words.js";

import { SHAPES } from "./ring-server.js";

const FEWEST_COLUMNS = { talk: 4, otherwise: 10 };
/** Beyond this, a talk is short of room to say what each entry is. */
const ROOMY = { columns: 6, rows: 5 };

/** @param {Frame} frame */
export function logs(frame) {
  const live = isLive();
  return [
    h("div.heading", {}, h("h2", {}, "Logs"), members(frame.members)),
    h(
      "div.scrolls",
      { tabindex: 0, role: "group", "aria-label": "The entries of each server" },
      live ? lags(frame) : table(frame),
    ),
    !live && legend(),
  ];
}

let revealed = "";

/** Scrolls to the end of the logs when that has moved, and leaves the reader alone otherwise. */
export function revealFrontier() {
  const column = document.querySelector(".frontier");
  const box = column?.closest(".scrolls");
  if (!column || !box) return;
  const mark = `${column.textContent} ${box.clientWidth}`;
  if (mark === revealed) return;
  revealed = mark;
  box.scrollLeft += column.getBoundingClientRect().right - box.getBoundingClientRect().right;
}

/** @param {Frame["members"]} members */
function members({ voters, old, learners }) {
  return h(
    "p.members",
    { class: classes({ joint: old }) },
    old ? `joint: ${names(old)} and ${names(voters)}` : `voters ${names(voters)}`,
    learners.length > 0 && ` · learners ${names(learners)}`,
  );
}

/**
 * Where an entry is kept, and how safe it is there.
 * @param {Log} log
 * @param {number} index
 */
export function keeping(log, index) {
  if (index <= log.snapshot) return "in a snapshot";
  if (index > log.last) return "missing";
  if (index > log.durable) return "in memory";
  return index <= log.commit ? "committed" : "on disk";
}

/**
 * The indexes of which some server shows an entry, and some free ones after them.
 * @param {Server[]} servers
 */
function columns(servers) {
  const shown = servers.flatMap(({ log }) => [log.base, ...log.entries.map(({ index }) => index)]);
  const indexes = [...new Set(shown)].filter((index) => index > 0).sort((a, b) => a - b);
  do indexes.push((indexes.at(-1) ?? 0) + 1);
  while (indexes.length < FEWEST_COLUMNS[state.stop === null ? "otherwise" : "talk"]);
  return indexes;
}

/** @param {Frame} frame */
function table({ servers, leader }) {
  const indexes = columns(servers);
  const frontier = Math.max(0, ...servers.map(({ log }) => log.last)) + 1;
  const leading = servers.find(({ id }) => id === leader);
  const leaderLast = [...servers, ...(leading ? [leading] : [])].map(({ log }) => log);
  const committed = servers.flatMap(({ log: { entries, commit } }) =>
    entries.filter(({ index }) => index <= commit),
  );
  /** The entry that heads each column: a committed one, or else the leader's, or else any. */
  const entries = new Map(
    [...leaderLast.flatMap((log) => log.entries), ...committed].map((it) => [it.index, it]),
  );
  const head = indexes.map((index, i) => {
    const entry = entries.get(index);
    const label = [h("b", {}, index), h("small", {}, entry && subject(entry))];
    const opens = selects({ kind: "entry", index });
    return h(
      "th",
      {
        key: index,
        scope: "col",
        class: classes({ gap: index > (indexes[i - 1] ?? 0) + 1, frontier: index === frontier }),
      },
      entry ? h("button", opens, h("i.sr", {}, "Entry "), label) : h("span", {}, label),
    );
  });
  return h(
    "table.logs",
    {
      class: classes({ dense: indexes.length > ROOMY.columns, tall: servers.length > ROOMY.rows }),
      "--columns": indexes.length,
      "--rows": servers.length,
    },
    h("thead", {}, h("tr", {}, h("th", { scope: "col" }, h("small", {}, "index")), head)),
    h(
      "tbody",
      {},
      servers.map((server) => {
        const peer = leading?.peers.find(({ id }) => id === server.id);
        const cells = indexes.map((index) => cell(server.log, index, peer));
        return h("tr", { key: server.id }, name(server), cells);
      }),
    ),
  );
}

/** @param {Entry} entry */
function subject({ kind, text }) {
  if (kind === "members" && text.includes(" from ")) return "joint";
  return { command: text.split(" ")[0], members: "config", session: "client", "no-op": kind }[kind];
}

/** @param {Server} server */
function name(server) {
  const role = server.role ?? "down";
  return h(
    "th",
    { scope: "row", title: standing(server) },
    h(
      `svg.server.${role}.${termClass(server.term)}`,
      {
        class: server.stale && "stale",
        viewBox: "-58 -58 116 116",
        role: "img",
        "aria-label": standing(server),
      },
      h("path.shape", { d: SHAPES[role] }),
    ),
    `S${server.id}`,
  );
}

/**
 * @param {Log} log
 * @param {number} index
 * @param {Server["peers"][number] | undefined} peer what the leader knows of this log
 */
function cell(log, index, peer) {
  const entry = log.entries.find((entry) => entry.index === index);
  const lost = log.overwritten.findLast((old) => old.index === index && old.term !== entry?.term);
  const kept = keeping(log, index);
  const label = `${entry ? `${index}@${entry.term}` : index}, ${kept}`;
  return h(
    "td",
    { key: index },
    h(
      `span.entry.${kept.replaceAll(" ", "-")}`,
      kept === "missing"
        ? {}
        : {
            class: entry && termClass(entry.term),
            role: "img",
            "aria-label": label,
            title: `${label} ${entry?.text ?? ""}`,
            ...selects({ kind: "entry", index }),
          },
      entry?.term,
    ),
    lost && h("s.overwritten", { title: `${index}@${lost.term} was overwritten` }, lost.term),
    peer?.matchIndex === index && h("i.match", { role: "img", "aria-label": "match_index" }),
    peer?.nextIndex === index && h("i.next", { role: "img", "aria-label": "next_index" }),
  );
}

function legend() {
  const boxes = isExercise()
    ? ["on disk", "committed"]
    : ["in memory", "on disk", "committed", "in a snapshot"];
  return h(
    "ul.legend",
    {},
    boxes.map((kept) => h("li", {}, h(`span.entry.term-0.${kept.replaceAll(" ", "-")}`), kept)),
    h("li", {}, h("s.overwritten", {}, 1), "overwritten"),
    h("li", {}, h("i.match"), "match_index"),
    h("li", {}, h("i.next"), "next_index"),
  );
}

/**
 * A real cluster tells how long its logs are, but not what is in them.
 * @param {Frame} frame
 */
function lags({ servers }) {
  const latest = Math.max(0, ...servers.map(({ log }) => log.last));
  const headings = ["server", "snapshot", "applied", "committed", "last", "lag"];
  const row = (/** @type {Server} */ { log, condition }) =>
    condition === "unreachable"
      ? h("td", { colspan: 5 }, condition)
      : [log.snapshot, log.applied, log.commit, log.last, latest - log.applied].map((number) =>
          h("td", {}, number),
        );
  return h(
    "table.lags",
    {},
    h(
      "tr",
      {},
      headings.map((heading) => h("th", { scope: "col" }, heading)),
    ),
    servers.map((server) => h("tr", { key: server.id }, name(server), row(server))),
  );
}
