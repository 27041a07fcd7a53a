// These tests check the picture of the cluster on the screens of a projector, a laptop and a
// telephone.

import assert from "node:assert/strict";
import { test } from "node:test";
import { hidden, illegible } from "./legibility.js";
import { ANY_ENGINE, CALM, address, visit, visitRun } from "./support.js";

const PROJECTOR = { viewport: { width: 1024, height: 768 } };
const LAPTOP = { viewport: { width: 1366, height: 768 } };
const CAPTION = `# ${"A caption may well be as long as this one. ".repeat(5)}\n`;

/** Opens a talk with these stops. */
async function present(t, servers, [first, ...stops]) {
  const start = CALM.replace("servers 5", `servers ${servers}`) + first;
  const text = [start, ...stops].map((lines) => `${CAPTION}${lines}\n`).join("");
  const user = await visitRun(t, ANY_ENGINE, text, 0, PROJECTOR);
  await user.press("Talks");
  await user.press("Present this run");
  return user;
}

async function readable({ page }, what, least) {
  assert.deepEqual([...(await illegible(page, least)), ...(await hidden(page))], [], what);
}

/** The servers that stand on each island, and whether two islands share any ground. */
function survey({ page }) {
  return page.evaluate(() => {
    const lands = [...document.querySelectorAll(".island .land")];
    const covers = (land, point) => land.isPointInFill(point) || land.isPointInStroke(point);
    const seat = (server) => new DOMMatrix(getComputedStyle(server).transform).transformPoint();
    const groups = lands.map((land) =>
      [...document.querySelectorAll("#ring .server")]
        .filter((server) => covers(land, seat(server)))
        .map((server) => server.ariaLabel[1]),
    );
    const { width, height } = document.querySelector("#ring svg").viewBox.baseVal;
    let touching = false;
    for (let x = 0; x < width; x += 8) {
      for (let y = 0; y < height; y += 8) {
        touching ||= lands.filter((land) => covers(land, { x, y })).length > 1;
      }
    }
    return { groups: groups.map(String).sort().join(" | "), touching };
  });
}

test("a partition of nine servers is islands with water between them", async (t) => {
  const partitions = ["1,3,5 | 2,4,6,7,8,9", "1,4,7 | 2,5,8 | 3,6,9", "1,2,3,5,6,7,8,9 | 4"];
  const stops = partitions.map((groups) => `heal\npartition ${groups}\ntimer 2 expire\nwait 20ms`);
  const user = await present(t, 9, stops);
  for (const groups of partitions) {
    assert.deepEqual(await survey(user), { groups, touching: false });
    assert.equal(await user.count("#ring :is(.cross, .bar, .cut .wire):visible"), 0, groups);
    await readable(user, groups);
    await user.key("ArrowRight");
  }
  await user.page.locator("[data-link='4-5']").click();
  await user.reads("#card", "The link of S4 and S5");
});

test("cuts that leave a way around are marked on their links", async (t) => {
  const bridge = "cut 1 <-> 4\ncut 1 <-> 5\ncut 2 <-> 4\ncut 2 <-> 5\nwait 40ms";
  const deaf = "heal\ncut 2 -> 1\ncut 3 -> 1\ncut 4 -> 1\ncut 5 -> 1\nloss 10%\nwait 40ms";
  const user = await present(t, 5, [bridge, deaf]);
  for (const mark of [".bar", ".tip"]) {
    assert.deepEqual([await user.count(".island"), await user.count(`.link ${mark}`)], [0, 4]);
    await readable(user, mark);
    await user.key("ArrowRight");
  }
  const top = async (part) =>
    (await user.page.locator(`[data-link='1-3'] ${part}`).boundingBox()).y;
  assert((await top(".tip")) > (await top(".wire")) + 100, "the arrow points down, away from S1");
});

test("a presenter chooses any panel for one stop, and each reads from the last row", async (t) => {
  const writes = "write a.txt old\n".repeat(5);
  const user = await present(t, 7, [
    `lock door as ada ttl 10s\n${writes}wait 60ms\npartition 6,7\nwrite a.txt new\nwait 100ms\ntimer 7 expire\nwait 5ms`,
    "heal\nwait 100ms\ntimer 2 expire\nwait 300ms",
  ]);
  const shows = {
    Roles: [".arrow.taken", "times out"],
    Terms: [".terms", /^term 1S1 leads.*term 2votingnow: S7$/],
    Rules: [".rule", /./],
    Network: [".islands", "S6 S7"],
    Files: [".large", /S1 S2 S3 S4 S5.*new.*S6 S7.*old/s],
    Locks: [".lock", "ada holds it"],
    Events: [".large", /S7.*term 2/],
    Properties: [".property", "No term has two leaders"],
  };
  await user.key("p");
  assert(await user.page.locator("#side").isHidden());
  const menu = user.page.getByLabel("Panel");
  for (const [label, [selector, text]] of Object.entries(shows)) {
    await menu.selectOption({ label });
    await user.reads(selector, text);
    await readable(user, label);
  }
  await menu.focus();
  await user.key("ArrowRight");
  await readable(user, "the logs");
  assert.equal(await user.count(".logs td .entry:not(.missing):visible"), 7 * 12);
  assert.deepEqual(await hidden(user.page, ".logs td .entry"), []);
});

test("a stop shows no term that a later stop begins at the same moment", async (t) => {
  const user = await present(t, 3, ["", "timer 2 expire\nwait 100ms"]);
  await user.page.getByLabel("Panel").selectOption("terms");
  assert.equal(await user.text(".terms"), "term 1S1 leadsnow: S1 S2 S3");
  assert.equal(await user.count("#tape .election"), 1);
});

test("on a laptop, no button is hidden, and the answer of Why? is whole", async (t) => {
  const text = `${CALM}write a.txt one\npartition 1,2\ntimer 3 expire\nwait 200ms\nheal\nwait 200ms\n`;
  const user = await visitRun(t, ANY_ENGINE, text.replace("servers 5", "servers 7"), 550, LAPTOP);
  for (const tab of ["Roles", "Network", "Locks"]) {
    await user.tab(tab);
    await readable(user, tab, 0);
  }
  await user.press("Why?");
  await user.reads(".statement", "S1");
  await readable(user, "why", 0);
  assert.deepEqual(await hidden(user.page, ".statement, #tabs .list button"), []);

  await user.press("Lessons");
  const names = await user.page
    .locator("[data-lesson]")
    .evaluateAll((all) => all.map(({ dataset }) => dataset.lesson));
  assert(names.length > 10);
  for (const name of names) {
    await user.page.locator(`[data-lesson="${name}"]`).dispatchEvent("click");
    await user.reads(".subject", name);
    await readable(user, name, 0);
    await user.button("Lessons").dispatchEvent("click");
  }
});

test("on a telephone, the ring stays in sight during a lesson", async (t) => {
  const user = await visit(t, `${await address(ANY_ENGINE)}#lesson=new-leader`);
  for (const [width, height] of [
    [360, 740],
    [740, 360],
  ]) {
    await user.page.setViewportSize({ width, height });
    for (const name of ["Crash the leader", "Check", "Start again"]) {
      await user.press(name);
      assert.equal(await user.count("#ring .name:visible"), 6);
      assert.deepEqual(await hidden(user.page, "#ring .name"), [], `${name} at ${width} px`);
    }
  }
});

test("each of nine servers says what it is, also where room is short", async (t) => {
  const timers = [2, 3, 4, 5, 6, 7, 8, 9].map((id) => `timer ${id} expire\n`).join("");
  const user = await present(t, 9, [
    `partition 1,2 | 3,4 | 5,6 | 7,8 | 9\n${timers}write a.txt text &\nwait 20ms`,
  ]);
  await user.page.setViewportSize({ width: 1024, height: 600 });
  await user.reads("#ring", /S\d: 1 of 9 votes/);
  assert.equal(await user.count("#ring .detail:has-text('1 of 9 votes')"), 8);
  const inRing = (await illegible(user.page)).filter((fault) => fault.includes("#ring"));
  assert.deepEqual(inRing, []);
});
