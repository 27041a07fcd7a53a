// Every stop of every talk shows what its `expect` lines say, and can be read from the last row.

import assert from "node:assert/strict";
import { readdirSync } from "node:fs";
import { join } from "node:path";
import { test } from "node:test";
import { illegible } from "./legibility.js";
import { ENGINES, ROOT, address, visit, visitRun } from "./support.js";

const TALKS = readdirSync(join(ROOT, "examples/talks")).map((it) => it.match(/_(.*)\./)[1]);

/** Runs in the page: has its engine check the lines of the stop that is shown. */
async function judgeStop() {
  const load = (name) => import(new URL(name, location.href));
  const [{ state }, { ask }] = await Promise.all([load("state.js"), load("session.js")]);
  const [{ expects }, errors] = [state.tape.captions[state.stop], []];
  for (const line of expects) errors.push((await ask({ op: "run", line })).error);
  return { expects, errors: errors.filter(Boolean) };
}

/** Checks a line about roles or terms against the ring itself. */
async function assertDrawn(user, line) {
  const [, what, ids, value] = line.match(/^expect (role|term) ([\d,]+) (?:= )?(\w+)$/) ?? [];
  for (const id of ids?.split(",") ?? []) {
    const label = await user.page
      .locator(`#ring [aria-label^="S${id},"]`)
      .getAttribute("aria-label");
    const shown = what === "term" ? `term ${value}` : value.replace("dead", "crashed");
    assert.match(label, new RegExp(`, ${shown}\\b`), line);
  }
}

test("every stop of every talk shows what its caption says", async (t) => {
  const user = await visit(t, await address("native"), { viewport: { width: 1024, height: 768 } });
  assert(TALKS.length >= 12);
  for (const name of TALKS) {
    await t.test(name, async () => {
      await user.key("Escape");
      await user.press("Talks");
      await user.page.locator(`[data-talk=${name}]`).click();
      await user.reads("#caption", "1 of ");
      await user.idle();
      for (let more = true; more; await user.key("ArrowRight")) {
        const caption = await user.text("#caption .words");
        assert.deepEqual(await illegible(user.page), [], caption);
        const { expects, errors } = await user.page.evaluate(judgeStop);
        assert(expects.length > 0 && !/ within /.test(expects.join()), caption);
        assert.deepEqual(errors, [], caption);
        for (const line of expects) await assertDrawn(user, line);
        assert.equal(await user.text("#notice"), "", caption);
        more = await user.page.locator("#next-stop").isEnabled();
      }
    });
  }
});

for (const engine of ENGINES) {
  test(`${engine}: a link opens a stop of another ending, and the arrow leads back`, async (t) => {
    const user = await visit(t, `${await address(engine)}#talk=figure_8&stop=5`);
    await user.reads("#caption", "(e)");
    await user.sees(1, "leader");
    await user.key("ArrowLeft");
    await user.sees(5, "leader");
    await user.key("Escape");
    await user.press("Runs");
    await user.page.locator("[data-example=demo]").click();
    await user.sees(5, "follower");
  });

  test(`${engine}: a stop plays up to the next order, and no further`, async (t) => {
    const text = "# One\nwait 10ms\n# Two\ncrash 1\nwait 10ms\n";
    const user = await visitRun(t, engine, text, 0, { reducedMotion: "no-preference" });
    await user.press("Talks");
    await user.press("Present this run");
    await user.page.waitForSelector('html[data-now="10"]', { state: "attached" });
    await user.sees(1, "follower");
    await user.press("Next stop");
    await user.sees(1, "crashed");
    await user.page.waitForURL(/stop=2/);
    await user.page.reload();
    await user.reads("#caption", "Two");
    await user.press("End the talk");
    assert.equal(await user.text("#caption"), "");
  });
}

test("an order during a talk lets the timers run that the talk has held", async (t) => {
  const user = await visit(t, `${await address(ENGINES[0])}#talk=what_for&stop=3`);
  await user.tell(1, "Crash");
  await user.sees(1, "crashed");
  await user.press("End the talk");
  await user.type("play 2s");
  assert.equal(await user.count("#ring .leader"), 1);
});

test("an order during a talk shows the faults that the talk has left in force", async (t) => {
  const user = await visit(t, `${await address(ENGINES[0])}#talk=figure_7&stop=7`);
  await user.reads("#caption", "This is figure 7");
  assert.doesNotMatch(await user.text("#caption"), /in force/);
  await user.tell(1, "Crash");
  await user.reads("#caption", "Still in force: drop every entries");
  await user.press("Heal all");
  await user.idle();
  assert.doesNotMatch(await user.text("#caption"), /in force/);
});
