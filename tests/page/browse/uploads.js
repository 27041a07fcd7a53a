// These tests upload files and folders, and interrupt the uploads.

import assert from "node:assert/strict";
import { mkdirSync, utimesSync, writeFileSync } from "node:fs";
import { dirname, join } from "node:path";
import { test } from "node:test";
import { folder } from "../support.js";
import { cluster, visit } from "./support.js";

/** Writes a local file. All have the same time, so only their contents tell them apart. */
function local(name, content, root = folder()) {
  const path = join(root, name);
  mkdirSync(dirname(path), { recursive: true });
  writeFileSync(path, content);
  utimesSync(path, 1, 1);
  return path;
}

/** Returns a content of two parts, with this letter in the middle of the first. */
function large(letter) {
  return "x".repeat(4 << 20) + letter + "y".repeat(4 << 20);
}

/** Uploads the first part of a file, and breaks each request for the second. */
async function interrupt(user, path) {
  await user.page.route(/part=2/, (route) => route.abort());
  const failure = user.page.waitForEvent("requestfailed", (it) => it.url().includes("part=2"));
  await user.upload(path);
  await failure;
  await user.reads("#uploads", "8 MiB of 8 MiB");
  assert(await user.page.isVisible("#uploads progress"));
}

test("chosen files keep their types, and replace others only with consent", async (t) => {
  await cluster.put("chosen/stat", "old");
  const user = await visit(t, "files?folder=chosen/");
  await user.upload([local("a.json", "{"), local("empty", ""), local("stat", "new")]);
  await user.reads("#uploads", /Uploaded 2 of 3.*1 file exists already/);
  assert.equal((await cluster.json("files/chosen/a.json/stat")).content_type, "application/json");
  assert.equal(await cluster.read("chosen/stat"), "old");
  await user.press("Replace");
  await user.reads("#uploads", "Uploaded 3 of 3");
  assert.equal(await cluster.read("chosen/stat"), "new");
});

test("a folder that is dropped or chosen arrives with all that is in it", async (t) => {
  const root = folder();
  for (const name of ["dropped/a", "dropped/deep/b", "loose", "picked/c"]) local(name, name, root);
  mkdirSync(join(root, "dropped/empty"));
  const user = await visit(t, "files?folder=trees/");
  const session = await user.page.context().newCDPSession(user.page);
  const data = {
    items: [],
    files: [join(root, "dropped"), join(root, "loose")],
    dragOperationsMask: 1,
  };
  for (const type of ["dragEnter", "dragOver", "drop"])
    await session.send("Input.dispatchDragEvent", { type, x: 300, y: 300, data });
  await user.upload(join(root, "picked"), "Upload folder");
  await user.reads("#uploads", "Uploaded 5 of 5");
  const names = ["dropped/a", "dropped/deep/b", "dropped/empty/", "loose", "picked/c"];
  assert.deepEqual(
    await cluster.names("trees/"),
    names.map((name) => `trees/${name}`),
  );
});

test("after a reload, an upload is resumed only with the same content", async (t) => {
  const user = await visit(t, "files?folder=resumed/");
  await interrupt(user, local("big", large("a")));
  await user.page.reload();
  await user.page.unrouteAll();
  await user.reads("section", /Unfinished uploads.*resumed\/big/);
  await user.upload(local("big", large("b")));
  await user.reads("#uploads", "Uploaded 1 of 1");
  assert((await cluster.read("resumed/big")) === large("b"), "the other content is stored whole");

  const parts = [];
  user.page.on("request", (request) => parts.push(...(/part=\d/.exec(request.url()) ?? [])));
  await user.upload(local("big", large("a")));
  await user.press("Replace");
  await user.reads("#uploads", "Uploaded 2 of 2");
  assert.deepEqual(parts, ["part=2"]);
  assert((await cluster.read("resumed/big")) === large("a"), "the first content is stored whole");
});

test("an upload goes on by itself after an outage", async (t) => {
  const user = await visit(t, "files?folder=outage/");
  await user.page.route(/replace=false/, (route) => route.abort());
  await user.upload(local("a", "content"));
  await user.reads("#uploads", "does not answer");
  await user.page.unrouteAll();
  await user.lists("a");
});

test("a refused upload says why, and can be tried again when there is room", async (t) => {
  await cluster.run("bucket", "create", "tight", "--quota=1KiB");
  const { id } = await cluster.json("uploads/tight/left", { method: "POST" });
  await cluster.json(`upload/${id}/tight/left?part=1`, { method: "PUT", body: "x".repeat(1024) });
  const user = await visit(t, "files?folder=tight/");
  await user.upload(local("a", "content"));
  await user.reads("#uploads", /could not be uploaded.*quota/);
  await user.finish("Discard", "Discard");
  await user.press("Try again");
  await user.lists("a");
});
