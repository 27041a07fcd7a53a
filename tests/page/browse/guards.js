// These tests check that only the operator's own page can use the token of `jangada browse`.

import assert from "node:assert/strict";
import { once } from "node:events";
import { readFileSync, writeFileSync } from "node:fs";
import { get } from "node:http";
import { join } from "node:path";
import { test } from "node:test";
import { until } from "../cluster.js";
import { folder } from "../support.js";
import { address, cluster, visit } from "./support.js";

/** Unlike `fetch`, this sends the path and the headers as they are. */
async function statusOf(path, headers) {
  const [response] = await once(get(address, { path, headers }), "response");
  return response.resume().statusCode;
}

test("a request needs the secret, this host, this origin, and a route of the page", async () => {
  const secret = new URL("..", address).pathname;
  assert.equal(await statusOf(`${secret}v1/files`), 200);
  assert.equal(await statusOf("/v1/files"), 403);
  assert.equal(await statusOf(`/${"0".repeat(32)}/v1/files`), 403);
  for (const headers of [
    { Host: "other.test" },
    { Origin: "http://other.test" },
    { Origin: "null" },
  ]) {
    assert.equal(await statusOf(`${secret}v1/files`, headers), 403);
  }
  for (const path of ["v1/cluster", "v1/cluster/limits", "metrics", "v1/overview/../cluster"]) {
    assert((await statusOf(secret + path)) >= 400, path);
  }
});

test("the browser is given an address without the secret, which works once", async () => {
  const BROWSER = join(folder(), "browser");
  writeFileSync(BROWSER, '#!/bin/sh\nprintf %s "$1" > "$0.url"\n', { mode: 0o755 });
  const url = await cluster.browse({ BROWSER });
  const given = await until(async () => readFileSync(`${BROWSER}.url`, "utf8"));
  assert(!given.includes(new URL("..", url).pathname));
  assert.equal((await fetch(given)).url, url);
  assert.equal((await fetch(given)).status, 403);
});

test("an SVG is shown as a picture, and its script never runs", async (t) => {
  const body =
    '<svg xmlns="http://www.w3.org/2000/svg" width="7" height="7"><script>alert(1)</script></svg>';
  await cluster.json("files/drawn/a?type=image/svg%2Bxml", { method: "PUT", body });
  const { page } = await visit(t, "files?folder=drawn/&file=drawn/a");
  await page.waitForFunction(() => document.images[0]?.naturalWidth === 7);
  assert(await page.isVisible("#preview img"));
  const source = await page.evaluate(() => document.images[0].src);
  assert.match((await fetch(source)).headers.get("content-security-policy"), /^sandbox;/);
  await Promise.all([
    page.waitForEvent("download"),
    page.evaluate((url) => location.assign(url), source),
  ]);
  const passedOn = await fetch(`${address}../v1/files/drawn/a`);
  assert.equal(passedOn.headers.get("content-type"), "application/json");
});
