// Sends requests to `jangada browse`, which adds the token and passes them on to the cluster.

/** @import { Settings, Stat } from "./protocol.js" */
/** @typedef {Record<string, string | number | boolean | null | undefined>} Query */
/** @typedef {{ query?: Query, json?: unknown, body?: BodyInit, unchanged?: Stat, signal?: AbortSignal }} Options */

/** A refusal or a failure, with its code in the HTTP API. */
export class Problem extends Error {
  /**
   * @param {string} code
   * @param {string} detail
   */
  constructor(code, detail) {
    super(detail);
    this.code = code;
  }
}

/**
 * @param {unknown} error
 * @param {string[]} codes
 */
export function hasCode(error, ...codes) {
  return error instanceof Problem && codes.includes(error.code);
}

/**
 * Returns a handler for `catch` that lets only the other errors through.
 * @param {string[]} codes
 */
export function ignore(...codes) {
  return (/** @type {unknown} */ error) => {
    if (!hasCode(error, ...codes)) throw error;
    return undefined;
  };
}

/**
 * Says in whole sentences what went wrong.
 * @param {unknown} error
 */
export function explain(error) {
  const detail = (error instanceof Error ? error.message : String(error)).replace(/\.?$/, ".");
  if (hasCode(error, "unavailable")) return `The cluster cannot be reached: ${detail}`;
  if (hasCode(error, "needs_upgrade", "no_such_route")) return `The cluster is too old: ${detail}`;
  if (hasCode(error, "precondition_failed"))
    return "Somebody has changed or deleted the file meanwhile. Look at it again first.";
  // An address or a name at the beginning keeps its spelling.
  return detail.replace(/^[a-z](?=[a-z]*[,:]? )/, (letter) => letter.toUpperCase());
}

/**
 * Encodes a name for a path. A browser would resolve `..`, and so reach another file or route.
 * @param {string} name
 */
export function encode(name) {
  if (/(^|\/)\.\.?(\/|$)/.test(name))
    throw new Problem("bad_name", "No part of a name can be just one or two dots.");
  return name.split("/").map(encodeURIComponent).join("/");
}

/**
 * Returns the parameters that have a value, with their `?`.
 * @param {Query} query
 */
export function parameters(query) {
  const given = Object.entries(query).filter(([, value]) => value != null && value !== "");
  const pairs = given.map(([name, value]) => `${name}=${encodeURIComponent(String(value))}`);
  return pairs.length > 0 ? `?${pairs.join("&").replaceAll("%2F", "/")}` : "";
}

/**
 * Returns the response if it is a success. With `unchanged`, the file must still have that version.
 * @param {string} method
 * @param {string} path
 * @param {Options} options
 */
export async function request(method, path, { query = {}, json, body, unchanged, signal }) {
  const headers = new Headers();
  headers.set("Content-Type", json ? "application/json" : "application/octet-stream");
  if (unchanged) headers.set("If-Match", `"${versionOf(unchanged)}"`);
  const options = { method, headers, signal, body: json ? JSON.stringify(json) : body };
  const response = await fetch(`../${path}${parameters(query)}`, options).catch(() => {
    signal?.throwIfAborted();
    throw new Problem(
      "offline",
      "`jangada browse` does not answer. If it has ended, run it again.",
    );
  });
  if (response.ok) return response;
  if (!response.headers.get("Content-Type")?.includes("json"))
    throw new Error(await response.text());
  const { code, detail } = await response.json();
  throw new Problem(code, detail);
}

/**
 * Returns the JSON of the response, if it has any.
 * @param {string} method
 * @param {string} path
 * @param {Options} [options]
 */
export async function call(method, path, options = {}) {
  const text = await (await request(method, path, options)).text();
  return text ? JSON.parse(text) : undefined;
}

/**
 * @param {string} path
 * @param {Query} [query]
 * @param {AbortSignal} [signal]
 */
export function get(path, query, signal) {
  return call("GET", path, { query, signal });
}

/**
 * Returns the metadata of a file, if there is one.
 * @param {string} name
 * @param {AbortSignal} signal
 * @returns {Promise<Stat | undefined>}
 */
export async function stat(name, signal) {
  return get(`v1/files/${encode(name)}/stat`, {}, signal).catch(ignore("no_such_file"));
}

/**
 * Returns the settings of a bucket, if there is one.
 * @param {string | undefined} bucket
 * @param {AbortSignal} signal
 * @returns {Promise<Settings | undefined>}
 */
export async function settingsOf(bucket, signal) {
  if (!bucket) return undefined;
  try {
    const answer = get(`v1/buckets/${encode(bucket)}`, {}, signal);
    return (await answer.catch(ignore("no_such_file", "needs_upgrade")))?.settings;
  } catch (error) {
    if (!hasCode(error, "forbidden")) throw error;
  }

  // A token for a part of the bucket may know only the rules that apply there.
  const plan = call("POST", "v1/plan", { json: { stored: `${bucket}/` }, signal });
  return (await plan.catch(ignore("forbidden", "no_such_route")))?.rules[bucket];
}

/** @param {Stat} file */
export function versionOf(file) {
  return `${file.uuid}.${file.revision}`;
}
