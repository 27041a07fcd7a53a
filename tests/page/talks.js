// The talk mode, with the demo and the classic situations.

import assert from "node:assert/strict";
import { test } from "node:test";
import { ENGINES, address, visit, visitRun } from "./support.js";

for (const engine of ENGINES) {
  test(`${engine}: the demo shows what its captions say, one stop a key press`, async (t) => {
    const user = await visit(t, await address(engine));
    await user.press("Talks");
    await user.press("Raft in five minutes");
    const shows = [
      [/no two are alike/, "#ring .follower", 5],
      [/A majority makes it the\s+leader/, "#ring .leader", 1],
      [/Nobody is told/, "#ring .leader", 0],
      [/Two servers believe/, "#ring .leader", 2],
      [/is overwritten/, ".logs .overwritten", 1],
      [/three servers down/, "#ring .down", 3],
      [/lamps stayed green/, ".lamp.violated", 0],
    ];
    for (const [caption, selector, count] of shows) {
      while (!caption.test(await user.text("#caption"))) {
        assert(await user.button("Next stop").isEnabled(), `no caption says ${caption}`);
        await user.key("ArrowRight");
      }
      assert.equal(await user.count(selector), count, String(caption));
    }
    assert.equal(await user.text("#notice"), "");
    await user.press("Previous stop");
    await user.reads("#caption", "loses nothing");
    await user.key("Escape");
    await user.button("Crash the leader").waitFor();
  });

  test(`${engine}: every classic situation opens as a talk`, async (t) => {
    const user = await visit(t, await address(engine));
    await user.press("Talks");
    const titles = await user.page.locator("[data-example]").allTextContents();
    assert(titles.length >= 20);
    for (const title of titles) {
      await user.press(title, "#sheet");
      assert((await user.text("#caption")).startsWith(title.slice(0, 20)), title);
      assert.equal(await user.text("#notice"), "", title);
      await user.press("Talks");
    }
  });

  test(`${engine}: a stop plays up to the next order, and no further`, async (t) => {
    const text = "# One\nwait 10ms\n# Two\ncrash 1\nwait 10ms\n";
    const user = await visitRun(t, engine, text, 0, { reducedMotion: "no-preference" });
    await user.press("Talks");
    await user.press("Present this run");
    await user.button("Play").waitFor();
    assert.equal((await user.moment()).now, 9);
    await user.sees(1, "follower");
    await user.press("Next stop");
    await user.sees(1, "crashed");
    await user.press("End the talk");
    assert.equal(await user.text("#caption"), "");
  });
}
