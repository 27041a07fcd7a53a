// `jangada exercise show` puts a student's servers on the page.

import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";
import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { test } from "node:test";
import { folder, PROGRAM, serveWith, visit } from "./support.js";

function exercise(solved) {
  const dir = folder();
  spawnSync(PROGRAM, ["exercise", "new", "python", dir, "--solved", solved]);
  return dir;
}

test("the page of an exercise opens at the mistake, and is right once that is mended", async (t) => {
  const dir = exercise("figure-8");
  const source = join(dir, "raft.py");
  const right = readFileSync(source, "utf8").replace("I stand", "<b>I</b> stand");
  writeFileSync(source, right.replace("and is_free", ""));
  assert.equal(spawnSync(PROGRAM, ["exercise", "check", dir]).status, 1);
  const user = await visit(t, await serveWith("exercise", "show", dir));
  await user.reads("#headline", "after it has voted for");
  await user.reads(".mistake", "a server has one vote in each term");
  await user.reads(".printed", "<b>I</b> stand for election");
  await user.type("rewind 5ms");
  assert.equal(await user.count(".violated"), 0);

  await user.type("play 5ms");
  await user.press("Why?");
  await user.reads("#prompt", "figure_2 is violated");

  writeFileSync(source, right);
  await user.page.reload();
  await user.page.waitForSelector("html[data-ready]", { state: "attached" });
  await user.type("play 3s");
  await user.press(/^S., follower/, "#ring");
  await user.reads("#card", /election in\s*\d\d+ ms/);
  await user.key("Escape");
  await user.press("Send a command");
  await user.type("play 200ms");
  await user.press("Crash the leader");
  await user.press("Recover");
  await user.type("play 3s", "log all");
  await user.reads("#prompt", "x=1");
  assert.equal(await user.count(".violated"), 0);
});

test("after the mistake of an exercise, the monitor shows what it does to figure 3", async (t) => {
  const user = await visit(
    t,
    await serveWith("exercise", "show", exercise("persistence"), "figure-8"),
  );
  await user.reads("#headline", "by counting its copies");
  await user.reads(".lamp.violated", "Leader Completeness");
  await user.type("play 3s");
  await user.reads(".lamp.violated", "State Machine Safety");
  await user.type("help");
  await user.reads("#prompt", "Not all apply here");
});

/** Replaces the first `right` after the beginning of a method of a solution, and checks that. */
function spoil(dir, method, right, wrong) {
  const source = readFileSync(join(exercise("figure-8"), "raft.py"), "utf8");
  const start = source.indexOf(`def ${method}(`);
  const spoilt = source.slice(0, start) + source.slice(start).replace(right, wrong);
  writeFileSync(join(dir, "raft.py"), spoilt);
  assert.equal(spawnSync(PROGRAM, ["exercise", "check", dir]).status, 1);
}

test("the page of an exercise outlasts a storm, and a reload shows the latest failure", async (t) => {
  const dir = exercise("figure-8");
  spoil(dir, "track_follower", "self.advance_commit()", "self.on_heartbeat()");
  const user = await visit(t, await serveWith("exercise", "show", dir));
  await user.reads("#headline", "floods the network");

  spoil(dir, "accept_entries", "self.persist()", "pass");
  await user.page.reload();
  await user.reads("#headline", "save");
  await user.type("rewind 1ms", "add 6");
  await user.reads("#prompt", "exercise");
  await user.type("play 5s");
  await user.reads(".mistake", "save");
  assert.ok((await user.count(".lamp.violated")) <= 2, "only the cause and its first effect");
});

test("the page of an exercise goes on after a hang", async (t) => {
  const dir = exercise("figure-8");
  spoil(dir, "on_timeout", "self.role =", "__import__('time').sleep(600); self.role =");
  const user = await visit(t, await serveWith("exercise", "show", dir));
  await user.type("play 30s");
  await user.reads(".mistake", "answer");
});
