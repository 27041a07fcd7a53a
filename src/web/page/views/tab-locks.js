// This tab shows who holds each lock and for how long, and what the clients that have asked for it
// believe.

/** @import { Claim, Frame, Lock } from "../protocol.js" */
import { h } from "../dom.js";
import { order } from "../session.js";
import { allows } from "../state.js";
import { fileName, quoted } from "../words.js";
import { callItem, latestFile } from "./card-client.js";
import { field, orderButton, submits } from "./controls.js";

const NAMES = ["ada", "bob", "cy", "dee", "eve"];
const TIMES = ["1s", "3s", "10s"];
const ABOUT_LOCKS = /^(at \d+ )?(lock|elect|announce|unlock|if-lock) /;

/** @param {Frame} frame */
export function locks(frame) {
  const call = frame.calls.findLast(({ line }) => ABOUT_LOCKS.test(line));
  return [
    frame.locks.length === 0 &&
      h("p.quiet", {}, "A lock is a file that expires unless its holder renews it. None is held."),
    frame.locks.map((it) => lock(it, frame)),
    call && h("ul.calls", {}, callItem(call)),
    allows("lock") && form(frame),
  ];
}

/** @param {Frame} frame */
function form({ locks }) {
  const busy = locks.flatMap(({ claims }) => claims.map(({ holder }) => holder));
  const next = NAMES.find((name) => !busy.includes(name)) ?? "";
  const times = TIMES.map((time) => h("option", {}, time));
  return h(
    "form.stack",
    submits((value, verb) => {
      const claim = `${fileName(value("lock"))} as ${fileName(value("holder"))}`;
      return order(`& ${verb} ${claim} ttl ${value("ttl")}`);
    }),
    h(
      "div.triple",
      {},
      field("Lock", h("input", { name: "lock", value: "printer", required: true })),
      field("Holder", h("input", { name: "holder", value: next, required: true })),
      field("Time to live", h("select", { name: "ttl" }, times)),
    ),
    h(
      "div.row",
      {},
      h("button.primary", { name: "lock" }, "Take"),
      h("button", { name: "elect" }, "Take or wait"),
    ),
  );
}

/**
 * @param {Lock} lock
 * @param {Frame} frame
 */
function lock(lock, frame) {
  const { name, token, claims } = lock;
  const holder = claims.find((claim) => token !== null && claim.token === token);
  const left = Math.max(0, (holder?.expiry ?? 0) - frame.now);
  const time = left > 0 ? `${(left / 1000).toFixed(2)} s left` : "about to expire";
  const held = holder ? `${holder.holder}, token ${token}, ${time}` : `token ${token}`;
  return h(
    "div.file.lock",
    { key: name },
    h("div.heading", {}, h("b", {}, name), h("small", {}, token === null ? "free" : held)),
    h("div.left", { "--part": holder ? left / holder.ttl : 0 }),
    claims.map((it) => claim(it, lock, frame)),
  );
}

/**
 * @param {Claim} claim
 * @param {Lock} lock
 * @param {Frame} frame
 */
function claim({ holder, belief, stalled, token }, lock, frame) {
  const who = fileName(holder);
  const claim = `${fileName(lock.name)} as ${who}`;
  const write = `write ${latestFile(frame)} ${quoted(`${holder}\n`)}`;
  const mistaken = belief === "holds" && token !== lock.token;
  const says = mistaken
    ? "believes that it holds it"
    : { waits: "waits", holds: "holds it", lost: "has lost it" }[belief];
  return h(
    "div.claim",
    { key: holder, role: "group", "aria-label": `${holder} at ${lock.name}` },
    h(
      "span",
      { class: mistaken && "mistaken" },
      h("b", {}, holder),
      stalled ? ` is stalled, and ${says}` : ` ${says}`,
    ),
    h(
      "div.row",
      {},
      stalled ? orderButton("Wake", `wake ${who}`) : orderButton("Stall", `stall ${who}`),
      token !== null && orderButton("Fenced write", `& if-lock ${claim} ${write}`),
      orderButton(belief === "holds" ? "Release" : "Leave", `& unlock ${claim}`),
    ),
  );
}
