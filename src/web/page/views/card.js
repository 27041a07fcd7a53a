// A card shows the state of whatever is selected, such as a server or a link, and what can be done
// to it.

/** @import { Child } from "../dom.js" */
/** @import { Frame, Question, ServerId } from "../protocol.js" */
/** @import { Selection } from "../state.js" */
import { h } from "../dom.js";
import { deselect, selects } from "../selection.js";
import { isLive, isSandbox, allows, state } from "../state.js";
import { askWhy } from "../why.js";
import { names, seconds, standing } from "../words.js";
import { clientCard } from "./card-client.js";
import { button, choices, facts, iconButton, orderButton } from "./controls.js";
import { keeping } from "./logs.js";
import { linkOf, oddities } from "./ring-links.js";

/** @typedef {{ title: string, body: Child }} Card */

/** @param {Frame} frame */
export function card(frame) {
  if (!state.selection) return null;
  const { title, body } = content(state.selection, frame) ?? {
    title: "Gone",
    body: h("p", {}, "It is not there at this moment."),
  };
  return [
    h(
      "div.heading",
      {},
      h("h2", { id: "card-title" }, title),
      iconButton("close", "Close", deselect),
    ),
    h("div.stack", { key: JSON.stringify(state.selection) }, body),
  ];
}

/**
 * @param {Selection} selection
 * @param {Frame} frame
 * @returns {Card | undefined}
 */
function content(selection, frame) {
  switch (selection.kind) {
    case "server":
      return serverCard(selection.id, frame);
    case "link":
      return linkCard(selection.from, selection.to, frame);
    case "message":
      return messageCard(selection.number, frame);
    case "entry":
      return entryCard(selection.index, frame);
    case "lamp":
      return lampCard(selection.id, frame);
    case "client":
      return clientCard(selection.server, frame);
  }
}

/** @param {Question[]} questions */
function whys(questions) {
  return choices("Why?", ...questions.map(({ line }) => button(line, () => askWhy(line))));
}

/**
 * @param {ServerId} id
 * @param {Frame} frame
 */
function serverCard(id, frame) {
  const server = frame.servers.find((server) => server.id === id);
  if (!server) return;
  const { log, timer, role, votes, condition, membership } = server;
  const others = frame.servers.filter((other) => other.id !== id);
  const speed = (/** @type {string} */ speed) =>
    orderButton(speed, `speed ${id} ${speed}`, { "aria-pressed": server.speed === speed });
  const body = [
    h(
      "div.row",
      {},
      role === null
        ? orderButton("Recover", `recover ${id}`, { class: "primary" })
        : [
            orderButton("Crash", `crash ${id}`, { class: "primary" }),
            condition === "paused"
              ? orderButton("Resume", `resume ${id}`)
              : orderButton("Pause", `pause ${id}`),
            role !== "leader" &&
              orderButton("Time out", allows("timer") ? `timer ${id} expire` : `timeout ${id}`),
            orderButton("Snapshot", `snapshot ${id}`),
          ],
      orderButton("Cut off", `partition ${id}`),
      membership === "none"
        ? orderButton("Add", `add ${id}`)
        : orderButton("Remove", `remove ${id}`),
      role !== null &&
        ["write", "append", "cat"].some(allows) &&
        h("button", selects({ kind: "client", server: id }), "Call it…"),
    ),
    role !== null && choices("Speed", ...["fast", "normal", "slow"].map(speed)),
    choices(
      "Link to",
      ...others.map((to) =>
        h("button", selects({ kind: "link", from: id, to: to.id }), `S${to.id}`),
      ),
    ),
    whys(frame.questions.filter((question) => question.server === id)),
    facts([
      ["currentTerm", server.term],
      ["votedFor", server.votedFor === null ? "nobody" : `S${server.votedFor}`],
      votes && ["votes", `yes ${names(votes.granted)}; no ${names(votes.refused) || "none"}`],
      ["last entry", `${log.last}@${log.lastTerm}`],
      ["commitIndex", log.commit],
      ["lastApplied", log.applied],
      timer &&
        !isLive() && [`${timer.kind} in`, `${Math.max(0, Math.ceil(timer.due - frame.now))} ms`],
      ...server.peers.map(
        (peer) =>
          /** @type {[string, string]} */ ([
            `S${peer.id}`,
            `next ${peer.nextIndex}, match ${peer.matchIndex}${peer.alive ? "" : ", silent"}`,
          ]),
      ),
      server.notes.length > 0 && ["faults", server.notes.join("; ")],
    ]),
  ];
  return { title: `S${id}, ${standing(server)}`, body };
}

/**
 * @param {ServerId} a
 * @param {ServerId} b
 * @param {Frame} frame
 */
function linkCard(a, b, frame) {
  const both = `${a} <-> ${b}`;
  const directions = [linkOf(frame, a, b), linkOf(frame, b, a)];
  const body = [
    facts(
      directions.map((link) => [
        `S${link.from} → S${link.to}`,
        link.cut ? "cut" : oddities(link, 0) || (isSandbox() ? "no latency" : "no fault known"),
      ]),
    ),
    h(
      "div.row",
      {},
      orderButton("Cut", `cut ${both}`, { class: "primary" }),
      orderButton("Heal", `heal ${both}`),
    ),
    choices(
      "Cut only",
      ...directions.map(({ from, to }) => orderButton(`S${from} → S${to}`, `cut ${from} -> ${to}`)),
    ),
    choices(
      "Delay",
      ...[30, 100, 400].map((ms) => orderButton(`${ms} ms`, `delay ${both} ${ms}ms`)),
    ),
    choices("Lose", ...[10, 50].map((rate) => orderButton(`${rate}%`, `loss ${rate}% ${both}`))),
  ];
  return { title: `The link of S${a} and S${b}`, body };
}

/**
 * @param {number} number
 * @param {Frame} frame
 */
function messageCard(number, frame) {
  const message = frame.messages.findLast((message) => message.number === number);
  if (!message) return;
  const { from, to, due, state: fate } = message;
  const kind = `${message.kind}${message.reply ? "Reply" : ""}`;
  const alike = `every ${kind} ${from} -> ${to}`;
  const verb = (/** @type {string} */ label) =>
    orderButton(label, `${label.toLowerCase()} message ${number}`);
  const end = { flying: "arrives", held: "arrives", delivered: "arrived", lost: "was lost" }[fate];
  const body = [
    (fate === "flying" || fate === "held") &&
      h(
        "div.row",
        {},
        ["Drop", fate === "held" ? "Release" : "Hold", "Duplicate", "Deliver"].map(verb),
      ),
    choices(
      "All like it",
      orderButton("Drop them", `drop ${alike}`),
      fate === "held"
        ? orderButton("Release them", `release ${alike}`)
        : orderButton("Hold them", `hold ${alike}`),
    ),
    facts([
      ...message.fields,
      ["sent", seconds(message.sent)],
      [end, due === null ? "when it is released" : seconds(due)],
      message.why !== null && ["because", message.why],
    ]),
    message.kind.endsWith("Vote") &&
      whys(
        frame.questions.filter(
          ({ about, server }) => about === "vote" && server === (message.reply ? from : to),
        ),
      ),
  ];
  return { title: `${kind}, S${from} → S${to}`, body };
}

/**
 * @param {number} index
 * @param {Frame} frame
 */
function entryCard(index, frame) {
  const rows = frame.servers.map(({ id, log }) => {
    const entry = log.entries.find((entry) => entry.index === index);
    const lost = log.overwritten.filter((old) => old.index === index && old.term !== entry?.term);
    const text = [
      entry ? `${index}@${entry.term} ${entry.text}: ${keeping(log, index)}` : keeping(log, index),
      ...lost.map(({ term, at }) => `lost ${index}@${term} at ${seconds(at)}`),
    ];
    return /** @type {[string, string]} */ ([`S${id}`, text.join("; ")]);
  });
  const questions = frame.questions.filter((question) => question.index === index);
  return { title: `Entry ${index}`, body: [facts(rows), whys(questions)] };
}

/**
 * @param {string} id
 * @param {Frame} frame
 */
function lampCard(id, frame) {
  const lamp = frame.lamps.find((lamp) => lamp.id === id);
  if (!lamp) return;
  const { name, text, violation } = lamp;
  const verdict = violation
    ? h("p.violated", {}, `Violated at ${seconds(violation.at)}: ${violation.text}`)
    : h("p.quiet", {}, "It has held at every step of this run.");
  return { title: name, body: [h("p", {}, text), verdict] };
}
