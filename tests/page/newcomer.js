// These tests follow a newcomer's first minutes on the page, with nothing but the mouse.

import assert from "node:assert/strict";
import { test } from "node:test";
import { ANY_ENGINE, ENGINES, address, visit } from "./support.js";

const WAYS = [...ENGINES.map((engine) => [engine, "chromium"]), [ANY_ENGINE, "firefox"]];

for (const [engine, browser] of WAYS) {
  test(`${engine}, ${browser}: crash the leader, drag back, ask why, solve a lesson, send a link`, async (t) => {
    const user = await visit(t, await address(engine), { browser, reducedMotion: "no-preference" });
    await user.reads(".tour", "1 of 4");
    await user.press("Crash the leader");
    const [, old] = /^crash (\d)$/.exec(await user.lastLine());
    await user.sees(old, "crashed");
    await user.page.getByLabel("Pace").selectOption("10× slower");
    await user.sees(`[^${old}]`, "leader");
    await user.press("Pause");

    await user.reads(".tour", "drag");
    await user.drag(50);
    await user.sees(old, "follower");
    assert.equal(await user.count("#ring .leader"), 0);

    await user.reads(".tour", "Why?");
    await user.press("Why?");
    await user.reads("#tape .cause", `crash ${old}`);
    await user.reads(".statement", `S${old}`);

    await user.press("Lessons");
    await user.page.locator("[data-lesson]").first().click();
    await user.reads("#lessonPanel", "Lesson 1 ");
    await user.press("Crash the leader");
    await user.press("Play");
    await user.sees("[2-5]", "leader");
    await user.press("Check");
    await user.reads(".verdict", "Solved");

    await user.press("Back to the last event");
    // Which labels have room depends on the browser's fonts, but not what they say.
    const servers = ({ page }) =>
      page.locator("#ring .server").evaluateAll((all) => all.map((it) => it.ariaLabel));
    const [sent, picture] = [await user.moment(), await servers(user)];
    const link = await user.link();
    assert.match(link, /^#run=/, "it gives away neither the secret nor a path");
    const reader = await visit(t, (await address(ENGINES.at(-1))) + link, {
      reducedMotion: "no-preference",
    });
    assert.deepEqual(await reader.moment(), sent);
    assert.deepEqual(await servers(reader), picture);
    await reader.reads("#lessonPanel", "Lesson 1 ");
  });
}
