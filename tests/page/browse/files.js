// These tests look at files and folders, and change them.

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { test } from "node:test";
import { until } from "../cluster.js";
import { cluster, visit } from "./support.js";

test("a folder follows the store, and keeps the focus, the selection and the search", async (t) => {
  for (const name of ["ab", "all/1", "b"]) await cluster.put(`live/${name}`, "12345");
  const user = await visit(t, "files");
  await user.reads("tr", "live/3 files · 15 B");
  await user.link("live/").click();
  await user.field("Select ab").click();
  await user.field("Search by prefix").fill("a");
  await user.lists("all/", "ab");
  await cluster.put("live/aa");
  await user.lists("all/", "aa", "ab");
  await cluster.put("live/all/2");
  await user.reads("tr", "all/2 files · 6 B");
  await user.page.keyboard.type("b");
  await user.lists("ab");
  assert(await user.field("Select ab").isChecked());
  await user.page.reload();
  await user.lists("ab");
  await user.page.goBack();
  await user.link("live/").waitFor();
});

test("a long folder comes in pages, and is deleted without its lock or its neighbour", async (t) => {
  const names = Array.from({ length: 510 }, (_, n) => String(1000 + n));
  for (let n = 0; n < names.length; n += 30)
    await Promise.all(names.slice(n, n + 30).map((name) => cluster.put(`long/a/${name}`)));
  await cluster.put("long/ab");
  const user = await visit(t, "files?folder=long/a/");
  for (const [link, first] of Object.entries({ "Next page": 100, "Previous page": 0 })) {
    await user.link(link).click();
    await user.lists(...names.slice(first, first + 100));
    assert.equal(await user.page.evaluate(() => scrollY), 0);
  }
  await user.link("long").click();
  await cluster.json("locks/long/a/held?ttl=1h", { method: "PUT", body: "ada" });
  await user.press("Delete a/", "Delete");
  await user.reads("dialog", "1 lock was kept");
  assert.deepEqual(await cluster.names("long/"), ["long/a/held", "long/ab"]);
  await cluster.fetch("files/long/a/held", { method: "DELETE" });
});

test("the size of a subfolder follows its files", async (t) => {
  const user = await visit(t, "files?folder=sized/");
  await cluster.put("sized/a/1");
  await user.reads("tr", "a/1 file");
  await cluster.put("sized/a/b/2");
  await user.reads("tr", "a/2 files");
});

test("a file is previewed, tagged, downloaded and renamed", async (t) => {
  const content = "a line of text\n".repeat(5000);
  await cluster.json("files/text/a?meta.author=ada", { method: "PUT", body: content });
  const user = await visit(t, "files?folder=text/&file=text/a");
  await user.reads("#preview", /a line of text.*the first 64\sKiB.*author = ada/s);
  await user.press("Tags", "Add tag");
  await user.field("Key").fill("a=b");
  await user.field("Value").fill("1+1 & 50%");
  await user.finish("Save");
  await user.reads("#preview", "a=b = 1+1 & 50%");
  await user.press("Tags");
  await cluster.fetch("tags/text/a", { method: "PUT", body: '{"tags":{"set":"meanwhile"}}' });
  await user.press("Save");
  await user.reads("dialog", "Somebody has changed these tags");
  await user.finish("Cancel");
  await user.reads("#preview", "set = meanwhile");
  const [download] = await Promise.all([
    user.page.waitForEvent("download"),
    user.link("Download").click(),
  ]);
  assert.equal(readFileSync(await download.path(), "utf8"), content);
  await user.press("Rename");
  await user.page.keyboard.type("b");
  await user.finish("Rename");
  await user.reads("#preview", "text/b");
  await cluster.put("text/c.png");
  await user.press("Rename");
  await user.page.keyboard.type("c.png\n");
  await user.reads("dialog", "text/c.png exists already. Choose another name.");
  await user.finish("Cancel");
  await user.link("c.png").click();
  await user.reads("#preview", "This picture cannot be shown.");
});

test("a folder is made and renamed, but `..` leads nowhere", async (t) => {
  const user = await visit(t, "files?folder=made/");
  await user.press("New folder");
  await user.field("Name").fill("../outside");
  await user.press("Create");
  await user.reads("dialog [role=alert]", "No part of a name can be just one or two dots.");
  await user.field("Name").fill("one");
  await user.finish("Create");
  await cluster.put("made/one/file");
  await user.press("Rename one/");
  await user.field("New name").fill("made/two");
  await user.finish("Rename");
  assert.deepEqual(await cluster.names("made/"), ["made/two/", "made/two/file"]);
});

test("a file stays if the user draws back, or if it was replaced meanwhile", async (t) => {
  await cluster.put("kept/a");
  const user = await visit(t, "files?folder=kept/");
  await user.press("Delete a");
  await user.page.keyboard.press("Enter");
  await user.press("Delete a");
  await cluster.put("kept/a", "newer");
  await user.press("Delete");
  await user.reads("dialog", "Somebody has changed");
  assert.equal(await cluster.read("kept/a"), "newer");
});

test("hostile names and contents stay text, and name the right files", async (t) => {
  const names = ["%2e%2e", "<img src=x onerror=alert(1)>", "a?b#c&d+e\\f", "gpj\u202e.exe", "stat"];
  for (const name of names) await cluster.put(`odd/${name}`, `<script>alert(1)</script>${name}`);
  const user = await visit(t, "files?folder=odd/");
  for (const name of names.map((it) => it.replace("\u202e", "\\u{202e}"))) {
    await user.link(name).click();
    await user.reads("pre", `<script>alert(1)</script>${name}`);
  }
  assert.equal(await user.page.locator("main :is(img, script)").count(), 0);
  await user.field("Select all on this page").click();
  await user.finish("Delete 5 selected", "Delete");
  assert.deepEqual(await cluster.names("odd/"), []);
});

test("a hidden tab gives up its stream, and catches up when it is shown", async (t) => {
  const user = await visit(t, "locks");
  const stream = user.page.waitForResponse(/changes/);
  await user.link("Files").click();
  const request = (await stream).request();
  const hide = (value) => {
    Object.defineProperty(document, "hidden", { value, configurable: true });
    document.dispatchEvent(new Event("visibilitychange"));
  };
  await user.page.evaluate(hide, true);
  await until(async () => request.failure());
  await cluster.put("hidden/a");
  await user.page.evaluate(hide, false);
  await user.link("hidden/").waitFor();
});
