// This view shows the terms so far, as in figure 5 of the Raft paper: each begins with an election,
// which may fail.

/** @import { Frame } from "../protocol.js" */
import { h } from "../dom.js";
import { state } from "../state.js";
import { names, termClass } from "../words.js";

const TERMS_SHOWN = 8;

/**
 * The terms and winners that this frame knows. The tape has the whole run, and time alone does not
 * tell what is past: a frame may be from the middle of an instant.
 * @param {Frame} frame
 */
export function termsSoFar({ servers, now }) {
  const reached = Math.max(0, ...servers.map(({ term }) => term));
  return state.tape.terms
    .filter(({ term, from }) => term > 0 && term <= reached && from <= now)
    .map(({ term, from, leader, elected }) => {
      const winner = servers.find(({ id }) => id === leader);
      const ahead =
        winner && (winner.term < term || (winner.term === term && winner.role === "candidate"));
      const won = elected !== null && (elected < now || (elected === now && !ahead));
      return { term, from, leader: won ? leader : null, elected: won ? elected : null };
    });
}

/** @param {Frame} frame */
export function terms(frame) {
  const shown = termsSoFar(frame).slice(-TERMS_SHOWN);
  if (shown.length === 0) return h("p.quiet", {}, "No election has begun: this is term 0.");
  const blocks = shown.map(({ term, leader }) => {
    const within = frame.servers.filter((server) => server.term === term);
    const has = (/** @type {string} */ role) => within.some((server) => server.role === role);
    const open = has("candidate") && term === shown.at(-1)?.term;
    const unwon = open ? "voting" : "no leader";
    return h(
      `li.${termClass(term)}`,
      { key: term },
      h("b", {}, `term ${term}`),
      h("div", {}, h("i.election"), leader !== null && h("i.reign")),
      h("span", {}, leader === null ? unwon : `S${leader} ${has("leader") ? "leads" : "led"}`),
      within.length > 0 && h("small", {}, `now: ${names(within.map(({ id }) => id))}`),
    );
  });
  return [
    h("ul.terms", { "--columns": Math.min(4, shown.length) }, blocks),
    h(
      "ul.legend.term-none",
      {},
      h("li", {}, h("i.election"), "election"),
      h("li", {}, h("i.reign"), "normal operation"),
    ),
  ];
}
