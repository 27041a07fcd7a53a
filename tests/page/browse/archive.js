// These tests look at the past in the archive, and restore from it.

import assert from "node:assert/strict";
import { text } from "node:stream/consumers";
import { test } from "node:test";
import { cluster, visit } from "./support.js";

const point = async () => JSON.parse(await cluster.run("archive", "now", "-o", "json")).id;
const content = async (name) => (await cluster.fetch(`files/${name}`)).text();

test("a deleted file is downloaded and restored, and a changed one only with consent", async (t) => {
  await cluster.put("past/<b>gone", "deleted");
  await cluster.put("past/changed", "old");
  const id = await point();
  await cluster.run("rm", "past/<b>gone");
  await cluster.put("past/changed", "new");
  await point();

  const user = await visit(t, "archive");
  await user.page.locator("tr", { hasText: id }).getByRole("link").click();
  await user.link("past/").click();
  const [download] = await Promise.all([
    user.page.waitForEvent("download"),
    user.link("<b>gone").click(),
  ]);
  assert.equal(await text(await download.createReadStream()), "deleted");
  await user.press("Restore this folder", "Restore");
  await user.reads("dialog", /1 file restored, 1 not.*ticking the box/);
  assert.equal(await content("past/changed"), "new");
  await user.field("Replace the files that have changed since").check();
  await user.press("Restore");
  await user.reads("dialog", "1 file restored, 1 already there");
  assert.deepEqual(
    [await content("past/<b>gone"), await content("past/changed")],
    ["deleted", "old"],
  );
});

test("a token that may only read is offered no restore", async (t) => {
  await cluster.put("seen/a");
  const url = await cluster.browse({ JANGADA_TOKEN: cluster.tokens.read });
  const user = await visit(t, `archive?point=${await point()}&folder=seen/`, { url });
  await user.link("a").waitFor();
  await user.reads("header", "Roles: read");
  assert.equal(await user.page.getByRole("button", { name: "Restore" }).count(), 0);
});

test("the archive is read while no server answers", async (t) => {
  await cluster.put("lost/a");
  const [id, nobody] = [await point(), "http://127.0.0.1:1"];
  const address = await cluster.browse({ JANGADA_ENDPOINTS: nobody, JANGADA_TIMEOUT: "2s" });
  const [url, tab] = address.split("#");
  const user = await visit(t, tab, { url });
  await user.page.locator("tr", { hasText: id }).getByRole("link").click();
  await user.link("lost/").click();
  await user.link("a").waitFor();
});

test("without an archive, the page says how to name one", async (t) => {
  const user = await visit(t, "archive", { url: await cluster.browse({ JANGADA_ARCHIVE: "off" }) });
  await user.reads("main", "JANGADA_ARCHIVE_KEY");
});
