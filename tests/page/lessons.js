// Every lesson is solved on the page, and what is handed in is graded at the command line.

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { test } from "node:test";
import { ENGINES, PROGRAM, address, visit } from "./support.js";

for (const engine of ENGINES) {
  test(`${engine}: every lesson is unsolved at first, and solved by its solution`, async (t) => {
    const user = await visit(t, await address(engine));
    await user.press("Lessons");
    const count = await user.count("[data-lesson]");
    assert(count >= 15);
    await user.page.locator("[data-lesson]").first().click();
    for (let number = 1; number <= count; number++) {
      await user.reads(".eyebrow", `Lesson ${number} `);
      const [kind, title] = [await user.text(".eyebrow"), await user.text("#lessonPanel h2")];
      if (!kind.includes("Predict")) {
        await user.press("Check");
        assert.match(await user.text(".verdict"), /^Not yet/, title);
      }
      await user.page.getByText("Solution", { exact: true }).click();
      await user.press("Carry it out");
      assert.match(await user.text(".verdict"), /^Solved/, title);
      if (kind.includes("Break")) {
        assert((await user.count(".lamp.violated")) > 0, title);
        await user.press("Same moves, right code");
        assert.equal(await user.count(".lamp.violated"), 0, title);
        assert.match(await user.text(".verdict"), /every property holds/, title);
      }
      assert.equal(await user.text("#notice"), "", title);
      if (number < count) await user.press("Next lesson");
    }
    await user.press("Lessons");
    assert.equal(await user.count("[data-lesson].solved"), count);
  });

  test(`${engine}: a lesson has hints and only its own orders, and is handed in`, async (t) => {
    const user = await visit(t, `${await address(engine)}#lesson=new-leader`);
    assert.equal(await user.button("Write").count(), 0);
    await user.type("partition 1");
    await user.reads(".transcript .error", "not allowed");
    await user.press("Hint");
    await user.reads(".hint", "Hint 1");
    await user.press("Crash the leader");
    await user.press("Start again");
    await user.sees(1, "leader");
    await user.tell(1, "Crash");
    await user.type("play 1s");
    const { path } = await user.download("Hand in");
    const grades = execFileSync(PROGRAM, ["grade", "new-leader", path], { encoding: "utf8" });
    assert.match(grades, /new-leader\.jangada,.*\bpass/);
    await user.press("Leave the lesson");
    await user.button("Write").waitFor();
  });

  test(`${engine}: a prediction is wrong, then right, and can be watched`, async (t) => {
    const user = await visit(t, `${await address(engine)}#lesson=does-it-survive`);
    const asked = await user.moment();
    await user.press(/S2 deletes it/);
    await user.reads(".verdict", "not what happens");
    await user.press(/It is committed/);
    await user.reads(".verdict", "Solved");
    const end = await user.moment();
    assert(end.now > asked.now);
    await user.page.getByLabel("Pace").selectOption("3× slower");
    await user.press("Watch it happen");
    await user.reads("#prompt", "goto");
    await user.button("Play").waitFor();
    assert.deepEqual(await user.moment(), end);
  });
}
