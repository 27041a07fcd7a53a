// These tests pause the holder of a lock with the page's controls alone, without a typed command.

import assert from "node:assert/strict";
import { test } from "node:test";
import { ANY_ENGINE, visitRun } from "./support.js";

test("a stalled holder loses its lock, and its write is refused", async (t) => {
  const user = await visitRun(t, ANY_ENGINE);
  const row = (holder) => `[aria-label="${holder} at printer"]`;
  const presses = async (name, within, line, time = "150ms") => {
    await user.press(name, within);
    assert.equal(await user.lastLine(), line);
    await user.type(`play ${time}`);
  };
  await user.tab("Locks");
  await presses("Take", "#tabs", "& lock printer as ada ttl 1s");
  await user.reads(".lock small", /^ada, token 3, 0\.\d\d s left$/);
  await presses("Take or wait", "#tabs", "& elect printer as bob ttl 1s");
  await user.reads(row("bob"), "bob waits");
  await presses("Stall", row("ada"), "stall ada", "1500ms");
  await user.reads(".lock small", /^bob, /);
  await user.reads(".mistaken", "ada is stalled, and believes that it holds it");
  await presses("Fenced write", row("ada"), '& if-lock printer as ada write notes.txt "ada\\n"');
  await user.reads("#tabs .calls", /refused.*is not held/);
  await user.tab("Events");
  await user.reads("#tabs", /No renewal has come in time, so S1 applies entry \d+: expire a lock/);
  await user.tab("Locks");
  await presses("Wake", row("ada"), "wake ada");
  await user.reads(row("ada"), "ada has lost it");
  await presses("Release", row("bob"), "& unlock printer as bob");
  await user.reads(".lock small", /^free$/);
  await user.type("rewind 200ms");
  await user.reads(".lock small", /^bob, /);
});
