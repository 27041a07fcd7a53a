// The tape is the timeline of a run, with its terms, elections and orders. Dragging along it moves
// through time.

/** @import { Frame, Tape, Time } from "../protocol.js" */
import { classes, h } from "../dom.js";
import { destination, goTo, seek } from "../player.js";
import { isSandbox, state } from "../state.js";
import { seconds, termClass } from "../words.js";
import { icon } from "./controls.js";
import { termsSoFar } from "./terms.js";

/** If marks are closer together than this fraction of the tape, only one of them is drawn. */
const GRAIN = 1 / 400;

/** @param {Frame} frame */
export function tape(frame) {
  const { why, stop } = state;
  // A talk does not give away what comes next.
  const tape = stop === null ? state.tape : soFar(frame);
  const end = Math.max(stop === null ? frame.end : 0, state.clock);
  const span = isSandbox() ? spanOf(frame.end) : Math.max(100, Math.ceil(frame.end));
  const now = Math.min(destination(), Math.max(end, frame.end));
  /** @type {(from: Time, to?: Time) => Record<string, string>} */
  const place = (from, to = from) => ({
    "--from": (from / span).toFixed(4),
    "--to": (to / span).toFixed(4),
  });
  /** @type {<T extends { at: Time }>(things: T[]) => T[][]} */
  const clustered = (things) => [
    ...Map.groupBy(things, ({ at }) => Math.round(at / span / GRAIN)).values(),
  ];
  /** @type {<T extends { at: Time }>(things: T[]) => T[]} */
  const thinned = (things) => clustered(things).flatMap((cluster) => cluster.slice(-1));
  const acts = tape.orders.flatMap(({ at, line, acts }) =>
    acts && at !== null && !SETTING.test(line) ? [{ at, line, cause: false }] : [],
  );
  const causes = why?.causes.map(({ at, line }) => ({ at, line, cause: true })) ?? [];
  // An order at the same moment says the same, and takes the mark's place.
  const marks = tape.marks
    .filter(({ kind }) => kind !== "violation")
    .map(({ at, kind, server }) => ({
      at,
      line: kind === "expiry" ? kind : `S${server} ${kind}`,
      cause: false,
    }));
  const violations = tape.marks.filter(({ kind }) => kind === "violation");
  const orders = thinned([
    ...marks,
    ...clustered(acts).map(joined),
    ...clustered(causes).map(joined),
  ]).sort((a, b) => a.at - b.at);
  /** @param {{ target: HTMLInputElement }} event */
  const chosen = ({ target }) =>
    (target.valueAsNumber = Math.min(target.valueAsNumber, Math.ceil(frame.end)));
  const past = isSandbox() && frame.now < frame.end;
  return [
    h(
      "div.lanes",
      { "aria-hidden": true },
      ticks(span).map((at) =>
        h(
          "span.tick",
          { class: past && at > 0.55 * span && "covered", ...place(at) },
          `${at / 1000} s`,
        ),
      ),
      thinned(terms(tape, end)).map(({ term, at, elected, to, leader }) => [
        h(
          `span.election.${termClass(term)}`,
          place(at, elected ?? to),
          !elected && h("b", {}, term),
        ),
        elected !== null &&
          h(
            `span.reign.${termClass(term)}`,
            place(elected, to),
            h("b", {}, `S${leader}`),
            h("span", {}, `leads term ${term}`),
          ),
      ]),
      orders.map(({ at, line, cause }, i) => {
        // The label of a cause takes the room of the other orders.
        const next = orders.slice(i + 1).find((other) => other.cause || !cause);
        return h(
          "span.order",
          { class: classes({ cause }), ...place(at, next?.at ?? span) },
          h("code", {}, line),
        );
      }),
      thinned(violations).map(({ at }) => h("span.violation", place(at), icon("close"))),
      why?.chain.map(({ at }) => h("span.step", place(at))),
      h("span.future", { key: "future", ...place(now, end) }),
      h("span.handle", {
        key: "handle",
        class: state.tour === "back" && "suggested",
        ...place(now),
      }),
    ),
    h("input", {
      type: "range",
      "aria-label": "Time",
      "aria-valuetext": seconds(now),
      max: span,
      value: Math.floor(now),
      oninput: (event) => seek(chosen(event)),
      onchange: (event) => goTo(chosen(event)),
    }),
    past && h("p.past", {}, "An order given now replaces what follows."),
  ];
}

/** @param {Frame} frame */
function soFar(frame) {
  const marks = state.tape.marks.filter(({ at }) => at <= frame.now);
  return { ...state.tape, terms: termsSoFar(frame), marks };
}

/**
 * Orders of one moment share a label.
 * @param {{ at: Time, line: string, cause: boolean }[]} orders
 */
function joined(orders) {
  const line = orders
    .slice(0, 4)
    .map(({ line }) => line)
    .join("; ");
  return { at: orders[0]?.at ?? 0, line, cause: orders.some(({ cause }) => cause) };
}

/** Matches the lines that configure the cluster, which do not count as moves. */
const SETTING = /^(raft|latency|bug|entries-per-message|election-timeout|heartbeat) /;

/**
 * The time that the tape has room for. It grows in jumps, so that what is on it keeps still.
 * @param {Time} end
 */
function spanOf(end) {
  let span = 1000;
  while (span < end) span = Math.ceil((span * 1.25) / 500) * 500;
  return span;
}

/** @param {Time} span */
function ticks(span) {
  const decade = 10 ** Math.floor(Math.log10(span / 5));
  const apart = decade * ([1, 2, 5].find((factor) => span / (factor * decade) <= 6) ?? 10);
  return Array.from({ length: Math.ceil((0.94 * span) / apart) }, (_, i) => i * apart);
}

/**
 * Each term until the next one begins, or until its leader goes down.
 * @param {Tape} tape
 * @param {Time} end
 */
function terms({ terms, marks }, end) {
  return terms.map(({ term, from, leader, elected }, i) => {
    const next = terms[i + 1]?.from ?? end;
    const fall = marks.find(
      ({ kind, server, at }) => kind === "down" && server === leader && at >= (elected ?? Infinity),
    );
    return { term, at: from, leader, elected, to: Math.min(next, fall?.at ?? next) };
  });
}
