// These functions format times, servers and terms for all views.

/** @import { Server, ServerId, Time } from "./protocol.js" */
import { h } from "./dom.js";

/** @param {Time} time */
export function seconds(time) {
  return `${(Math.floor(time) / 1000).toFixed(3)} s`;
}

/**
 * Formats a time as the scenario language writes it.
 * @param {Time} time
 */
export function moment(time) {
  return `${Math.round(time) / 1000}s`;
}

/** @param {ServerId[]} ids */
export function names(ids) {
  return ids.map((id) => `S${id}`).join(" ");
}

/** @param {Server} server */
export function standing(server) {
  if (server.condition !== "running" || !server.role) return server.condition;
  if (server.stale) return "stale leader";
  if (server.role !== "follower") return server.role;
  if (server.membership === "none") return "no member";
  return server.membership === "learner" ? "learner" : "follower";
}

/**
 * The class that gives an element the colour of a term. The number is always shown beside it.
 * @param {number} term
 */
export function termClass(term) {
  return term === 0 ? "term-none" : `term-${(term - 1) % 8}`;
}

/**
 * Quotes a text for the scenario language.
 * @param {string} text
 */
export function quoted(text) {
  return `"${text.replace(/["\\]/g, "\\$&").replaceAll("\n", "\\n")}"`;
}

/**
 * A file name, in quotes only if it needs them.
 * @param {string} name
 */
export function fileName(name) {
  return /^[\w./-]+$/.test(name) ? name : quoted(name);
}

/**
 * Renders a line with `code` in backticks.
 * @param {string} text
 */
export function inline(text) {
  return text.split("`").map((part, i) => (i % 2 === 1 ? h("code", {}, part) : part));
}

/**
 * Renders paragraphs. Those that are indented keep their layout.
 * @param {string} text
 */
export function prose(text) {
  return text
    .split(/\n\s*\n/)
    .filter((paragraph) => paragraph.trim())
    .map((paragraph) =>
      /^ {3}/m.test(paragraph) ? h("pre", {}, paragraph) : h("p", {}, inline(paragraph)),
    );
}
