// These tests use the page without a mouse, on small and large screens, and in both themes.

import assert from "node:assert/strict";
import { test } from "node:test";
import { axe } from "./tools.js";
import { ANY_ENGINE, CALM, address, visit, visitRun } from "./support.js";

test("the keyboard alone crashes a server, moves in time, and chooses a tab", async (t) => {
  const user = await visitRun(t, ANY_ENGINE);
  const focused = () =>
    user.page.evaluate(
      () => document.activeElement.ariaLabel ?? document.activeElement.textContent,
    );
  const tabTo = async (name) => {
    for (let presses = 0; !(await focused()).startsWith(name); presses++) {
      assert(presses < 60, `Tab never reaches ${name}`);
      await user.page.keyboard.press("Tab");
    }
  };
  await tabTo("S2, follower");
  await user.key("Enter", "Escape");
  assert.match(await focused(), /^S2, follower/);
  await user.key("Enter");
  await tabTo("Crash");
  await user.key("Enter");
  assert.match(await focused(), /^S2, crashed/);

  const { now } = await user.moment();
  await user.key("ArrowRight");
  assert((await user.moment()).now > now);
  await user.key("Shift+ArrowLeft");
  assert.equal((await user.moment()).now, now);
  await tabTo("Roles");
  await user.key("ArrowRight");
  await user.reads("[role=tabpanel]", "RequestVote");
  await tabTo("Time");
  await user.key("Home");
  assert.equal((await user.moment()).now, 0);
  await user.key("Space");
  await user.button("Pause").waitFor();
  await user.key("Space", "?");
  await user.reads("#sheet", "How to read the page");
  await user.key("Escape");
  await user.page.locator("#sheet").waitFor({ state: "hidden" });
});

test("with reduced motion, nothing moves until it is asked to", async (t) => {
  const user = await visit(t, await address(ANY_ENGINE));
  assert.equal(await user.button("Play").count(), 1);
  await user.type("wait leader");
  assert.equal(await user.count(".suggested"), 1);
  assert.equal(await user.page.evaluate(() => document.getAnimations().length), 0);
});

test("the chosen theme is remembered", async (t) => {
  const user = await visitRun(t, ANY_ENGINE);
  const ground = () =>
    user.page.evaluate(() => getComputedStyle(document.documentElement).backgroundColor);
  const light = await ground();
  await user.press("Light or dark");
  const dark = await ground();
  assert.notEqual(dark, light);
  await user.page.reload();
  await user.sees(1, "leader");
  assert.equal(await ground(), dark);
});

for (const [width, height, colorScheme] of [
  [360, 740, "dark"],
  [1920, 1080, "light"],
]) {
  test(`at ${width} px and ${colorScheme}, all fits, and axe finds no fault`, async (t) => {
    const text = `# A talk\n${CALM}write a.txt one\ncrash 1\ntimer 2 expire\nwait 1s\n`;
    const user = await visitRun(t, ANY_ENGINE, text, 400, {
      viewport: { width, height },
      colorScheme,
    });
    await user.page.evaluate(axe.source);
    const audit = async (view) => {
      const { violations } = await user.page.evaluate(() =>
        window.axe.run({ resultTypes: ["violations"] }),
      );
      const faults = violations.flatMap(({ id, nodes }) =>
        nodes.map(({ html }) => `${id}: ${html}`),
      );
      assert.deepEqual(faults, [], view);
      assert.equal(
        await user.page.evaluate(() => document.documentElement.scrollWidth),
        width,
        view,
      );
    };
    await user.press("Why?");
    await user.press(/^S2,/);
    await audit("a card, and why");
    await user.key("Escape");
    await user.press("Lessons");
    await audit("the lessons");
    await user.page.locator("[data-lesson]").first().click();
    await user.press("Check");
    await user.tab("Rules");
    await audit("a lesson, and the rules");
  });
}
