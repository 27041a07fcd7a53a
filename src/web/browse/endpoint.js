// Knows the URL at which others reach the S3 port.

import { encode, get } from "./api.js";
import { state } from "./state.js";

const WILDCARD = /(?<=\/\/)(0\.0\.0\.0|\[::\])/;

/** The endpoint of the last link. */
let chosen = "";
/** The host at which `jangada browse` reaches a server. */
let host = "";

/**
 * Finds a host to put in place of a wildcard address, at which the S3 port listens but which nobody
 * can visit.
 * @param {AbortSignal} signal
 */
export async function findS3Host(signal) {
  if (host || !WILDCARD.test(state.overview?.s3 ?? "")) return;
  /** @type {{ endpoint: string, status?: object }[]} */
  const servers = await get("servers", {}, signal);
  const server = servers.find(({ status }) => status);
  if (server) host = new URL(server.endpoint).hostname;
}

export function s3Endpoint() {
  return chosen || (state.overview?.s3 ?? "").replace(WILDCARD, host || "localhost");
}

/** @param {string} name */
export function publicUrl(name) {
  return `${s3Endpoint()}/${encode(name)}`;
}

/** @param {string} url */
export function chooseS3Endpoint(url) {
  chosen = url;
}
