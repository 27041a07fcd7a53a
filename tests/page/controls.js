// Every control gives its line of the scenario language, and the picture shows what came of it.

import assert from "node:assert/strict";
import { test } from "node:test";
import { ANY_ENGINE, CALM, visitRun } from "./support.js";

test("the card of a server", async (t) => {
  const user = await visitRun(t, ANY_ENGINE);
  const gives = async (id, name, line) => {
    await user.tell(id, name);
    assert.equal(await user.lastLine(), line);
    assert.equal(await user.text("#notice"), "");
  };
  await gives(2, "Crash", "crash 2");
  await user.sees(2, "crashed");
  await gives(2, "Recover", "recover 2");
  await user.sees(2, "follower");
  await gives(3, "Pause", "pause 3");
  await user.sees(3, "paused");
  await gives(3, "Resume", "resume 3");
  await gives(4, "slow", "speed 4 slow");
  await user.reads("#ring .server", "slow speed");
  await gives(4, "normal", "speed 4 normal");
  await gives(4, "fast", "speed 4 fast");
  await gives(1, "Snapshot", "snapshot 1");
  await user.type("play 100ms");
  assert.equal(await user.count(".logs .in-a-snapshot"), 1);
  await gives(5, "Remove", "remove 5");
  await user.reads(".members", "joint: S1 S2 S3 S4 S5 and S1 S2 S3 S4");
  await user.type("play 500ms");
  await user.sees(5, "no member");
  await gives(5, "Add", "add 5");
  await user.type("play 1s");
  await user.press("Add a server");
  await user.type("play 1s");
  await user.reads(".members", /^voters S1 S2 S3 S4 S5 S6$/);
  await gives(1, "Cut off", "partition 1");
  await gives(3, "Time out", "timer 3 expire");
  await user.sees(3, "candidate");
  await user.reads(".arrow.taken", "times out");
  await user.type("play 100ms");
  await user.sees(1, "stale leader");
});

test("the client, and the files of each server", async (t) => {
  const user = await visitRun(t, ANY_ENGINE);
  const call = async (verb, line, fields = {}) => {
    await user.press(/^Client/);
    for (const [label, value] of Object.entries(fields)) {
      const field = user.page.locator(`#card [name=${label}]`);
      await (["at", "reading"].includes(label) ? field.selectOption(value) : field.fill(value));
    }
    await user.press(verb, "#card");
    assert.equal(await user.lastLine(), line);
    await user.type("play 200ms");
  };
  await user.press("Write", "#moves");
  await user.reads(".client", "waiting");
  await user.type("play 200ms", "partition 5");
  await user.reads(".client", "done");
  await call("Write", '& write notes.txt "a \\"b\\"\\n"', { text: 'a "b"' });
  await call("Append", '& at 1 append notes.txt "c\\n"', { text: "c", at: "S1 only" });
  await user.tab("Files");
  assert.equal(await user.text(".file pre"), 'a "b"\nc\n');
  await user.press("S5", "#tabs");
  await user.reads(".file pre", /^note/);
  await call("Read", "& at 5 cat notes.txt stale", { at: "S5 only", reading: "stale" });
  await user.tell(2, "Call it…");
  await user.reads(".calls li", /stale.*done.*as of entry 3/);
  await user.reads(".transcript .result", /^note 1/);
  await user.press("Delete", "#card");
  assert.equal(await user.lastLine(), "& at 2 delete notes.txt");
  await user.type("play 200ms");
  await user.press(/^Client/);
  await user.upload("Load…", "my poem.txt", "sea\r\nand sail\r\n");
  await user.reads("#prompt", "my poem.txt");
  await user.type("play 200ms");
  await user.press("S1", "#tabs");
  await user.reads(".file", /my poem\.txt.*sea\s+and sail/);
});

test("links and partitions", async (t) => {
  const user = await visitRun(t, ANY_ENGINE);
  const gives = async (name, line) => {
    await user.tell(1, "S2");
    await user.press(name, "#card");
    assert.equal(await user.lastLine(), line);
  };
  await user.reads(".latency", "15 ms");
  await gives("100 ms", "delay 1 <-> 2 100ms");
  await gives("50%", "loss 50% 1 <-> 2");
  await user.reads("[data-link='1-2']", /1\d\d ms, 50% lost/);
  await gives("Heal", "heal 1 <-> 2");
  await gives("S2 → S1", "cut 2 -> 1");
  await user.reads("[data-link='1-2']", "one way");
  await gives("Cut", "cut 1 <-> 2");
  await user.press("Heal the links");
  assert.equal(await user.count(".link.cut"), 0);
  await user.page.locator("[data-link='1-2']").click();
  await user.reads("#card", "The link of S1 and S2");
  await user.press("Close", "#card");

  await user.tab("Network");
  await user.page.getByRole("checkbox", { name: "S1" }).check();
  await user.page.getByRole("checkbox", { name: "S2" }).check();
  await user.press("Partition");
  assert.equal(await user.count(".link.cut"), 6);
  await user.press("Heal all");
  await user.press("40 ms");
  await user.reads(".latency", "40 ms");
  await user.press("Cut it off");
  assert.equal(await user.count(".link.cut"), 4);
  await user.type("heal", "cut 1 <-> 2", "play 35ms");
  await user.reads(".message.dead", "cut");
});

test("single messages", async (t) => {
  const user = await visitRun(t, ANY_ENGINE, `${CALM}timer 2 expire\n`, 135);
  const handle = async (to, name, line) => {
    await user.press(new RegExp(`^S2 → S${to} RequestVote `), "#tabs");
    await user.reads("#card", /lastLogIndex1/);
    await user.press(name, "#card");
    assert.match(await user.lastLine(), line);
  };
  await user.tab("Network");
  await handle(1, "Drop", /^drop message \d+$/);
  await handle(3, "Hold", /^hold message \d+$/);
  await handle(4, "Hold them", /^hold every RequestVote 2 -> 4$/);
  await handle(5, "Duplicate", /^duplicate message \d+$/);
  assert.equal(await user.button(/^S2 → S5/).count(), 2);
  await handle(5, "Drop them", /^drop every RequestVote 2 -> 5$/);
  await user.type("play 60ms");
  await user.sees(2, "candidate");
  await user.page.locator("#ring .message", { hasText: "held" }).first().locator(".body").click();
  await user.reads("#card", "RequestVote, S2 → S3");
  await user.press("Deliver", "#card");
  await user.type("play 20ms");
  await user.reads("#ring .candidate", "2 of 5 votes");
  await handle(4, "Release", /^release message \d+$/);
  await user.type("play 40ms");
  await user.sees(2, "leader");
});

test("the logs, the rules and the lamps", async (t) => {
  const text = `${CALM}write a.txt one\nwait 100ms\npartition 1\n& expect unknown at 1 write a.txt two\n`;
  const user = await visitRun(t, ANY_ENGINE, text, 400);
  const entry = (label) => user.count(`.logs [aria-label="${label}"]`);
  assert.equal(await user.page.locator("#logs .scrolls").evaluate((box) => box.scrollLeft), 0);
  assert.equal(await entry("3@1, committed"), 5);
  assert.equal(await entry("4@1, on disk"), 1);
  assert.equal(await user.count(".logs .match"), 4);
  await user.press(/^Entry 4 /);
  await user.press("why 4 is not committed", "#card");
  await user.reads("#tape .cause", "partition 1");
  await user.type("timer 2 expire", "play 100ms", "heal", "play 200ms");
  assert.equal(await entry("4@2, committed"), 5);
  assert.equal(await user.text(".logs .overwritten"), "1");
  await user.tab("Events");
  await user.press(/is overwritten/, "#tabs");
  await user.reads("#headline", /S1/);
  await user.tab("Rules");
  assert.equal(await user.count(".figure [aria-current=true]"), 1);
  await user.press("Log Matching: holds");
  await user.reads("#card", "It has held");
});

test("stepping, forking, and the run without a cause", async (t) => {
  const text = "raft paper\nlatency 15ms\ntimer 1 expire\nwait 100ms\ncrash 1\nwait 800ms\n";
  const user = await visitRun(t, ANY_ENGINE, text, 0);
  const now = async () => (await user.moment()).now;
  await user.press("On by one message");
  const first = await user.moment();
  assert.equal(first.now, 15);
  await user.press("On to the next event");
  await user.sees(1, "leader");
  await user.press("Back by one message");
  assert.deepEqual(await user.moment(), first);
  await user.drag(150);
  assert(Math.abs((await now()) - 150) < 5);

  const real = await user.moment();
  await user.tell(1, "why 1 lost leadership");
  await user.press("Play the run without it");
  await user.type("play 500ms");
  await user.sees(1, "leader");
  await user.press("Back to the real run");
  assert.deepEqual(await user.moment(), real);

  await user.drag(60);
  await user.reads(".past", "replaces what follows");
  await user.tell(4, "Crash");
  assert.deepEqual(await user.page.locator("#tape .order").allTextContents(), [
    "timer 1 expire",
    "crash 4",
  ]);
  await user.press("Recover", "#moves");
  await user.sees(4, "follower");
});

test("the prompt", async (t) => {
  const user = await visitRun(t, ANY_ENGINE);
  const line = user.page.locator("#line");
  await user.key("/", "s", "t", "a", "t", "u", "Tab");
  assert.equal(await line.inputValue(), "status ");
  await user.key("Enter");
  await user.reads(".transcript .result", /S1 +leader/);
  await user.type("crash 9");
  await user.reads(".transcript .error", "9");
  await user.key("ArrowUp", "ArrowUp");
  assert.equal(await line.inputValue(), "status");
  await user.type("help no-op");
  await user.reads(".transcript .result", /no-op/);
  await user.press("All lines");
  assert.equal(await user.count(".transcript"), 0);
  await user.type("play");
  await user.press("Pause");
});
