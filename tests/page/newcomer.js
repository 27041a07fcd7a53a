// The first minutes of a newcomer, with nothing but the mouse.

import assert from "node:assert/strict";
import { test } from "node:test";
import { ENGINES, address, visit } from "./support.js";

for (const engine of ENGINES) {
  test(`${engine}: crash the leader, drag back, ask why, solve a lesson, send a link`, async (t) => {
    const user = await visit(t, await address(engine), { reducedMotion: "no-preference" });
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
    const [sent, picture] = [await user.moment(), await user.text("#ring")];
    const link = await user.link();
    assert.match(link, /^#run=/, "it gives away neither the secret nor a path");
    const reader = await visit(t, (await address(ENGINES.at(-1))) + link, {
      reducedMotion: "no-preference",
    });
    assert.deepEqual(await reader.moment(), sent);
    assert.equal(await reader.text("#ring"), picture);
    await reader.reads("#lessonPanel", "Lesson 1 ");
  });
}
