// Every lesson is solved on the page, and what is handed in is graded at the command line.

import assert from "node:assert/strict";
import { execFileSync, spawnSync } from "node:child_process";
import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { test } from "node:test";
import { pathToFileURL } from "node:url";
import { inflateSync } from "node:zlib";
import { decode } from "../../src/web/page/fragment.js";
import { ENGINES, PROGRAM, ROOT, address, folder, serve, visit } from "./support.js";

/** One engine is enough for the course: engines.test.js shows that both answer alike. */
const ENGINE = ENGINES.at(-1);

const OWN = `== title Down </script>
== setup
servers 3
wait leader
== allowed crash
== goal
expect role 1 dead
== hint A secret.
== solution crash 1 # A secret.
== moral A secret.
`;

test("every lesson is unsolved at first, and solved by its solution", async (t) => {
  const user = await visit(t, await address(ENGINE));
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

test("a lesson has hints and only its own orders, and is handed in", async (t) => {
  const user = await visit(t, `${await address(ENGINE)}#lesson=new-leader`);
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
  assert.equal(await grade(user, "new-leader"), "pass");
  await user.press("Leave the lesson");
  await user.button("Write").waitFor();
});

test("the first prediction counts, and can be watched", async (t) => {
  const user = await visit(t, `${await address(ENGINE)}#lesson=does-it-survive`);
  const asked = await user.moment();
  await user.press(/S2 deletes it/);
  await user.reads(".verdict", "not what happens");
  await user.press(/It is committed/);
  await user.reads(".verdict", "Your last choice is right. You hand in your first prediction, a.");
  const end = await user.moment();
  assert(end.now > asked.now);
  await user.page.getByLabel("Pace").selectOption("3× slower");
  await user.press("Watch it happen");
  await user.reads("#prompt", "goto");
  await user.button("Play").waitFor();
  assert.deepEqual(await user.moment(), end);
  await user.drop("mine.jangada", "predict b\n");
  await user.reads(".verdict", "you have opened predicts b. It does not replace your own");
  await reopen(user, "does-it-survive");
  await user.press(/It is committed/);
  assert.equal(await grade(user, "does-it-survive"), "fail");
});

test("what is called solved passes, whatever is tried afterwards", async (t) => {
  const user = await visit(t, `${await address(ENGINE)}#lesson=two-leaders`);
  await user.type("partition 1", "play 1s", "check", "heal", "play 200ms", "check");
  await user.reads(".verdict", /^Solved.*It does not hold/);
  assert.equal(await grade(user, "two-leaders"), "pass");
  await reopen(user, "two-leaders");
  assert.equal(await grade(user, "two-leaders"), "pass");
  await user.drop("ben.jangada", "heal\nplay 10ms\n");
  await user.reads(".verdict", "Not yet");
  assert.equal(await grade(user, "two-leaders"), "fail");
  await user.press("Lessons");
  await user.press("Forget my work");
  await reopen(user, "two-leaders");
  assert.equal(await grade(user, "two-leaders"), "fail");
  await user.reads("#notice", "would not pass");
});

for (const engine of ENGINES) {
  test(`${engine}: a teacher's lesson is dropped, and sent as an exam`, async (t) => {
    const teacher = await visit(t, await address(engine));
    await teacher.drop("week 3.lesson", `\ufeff${OWN.replaceAll("\n", "\r\n")}`);
    await teacher.reads("#lessonPanel", "Solution");
    await teacher.press("Share");
    await teacher.page.getByLabel("The link opens").selectOption("exam");
    await teacher.page.waitForFunction(
      () => !document.getElementById("link").value.includes("run="),
    );
    const link = await teacher.page.locator("#link").inputValue();
    assert.doesNotMatch((await decode(link, 1e5)).own.text, /secret/);
    await sitExam(await visit(t, (await address(engine)) + link));
  });

  test(`${engine}: the page comes with a teacher's exam`, async (t) => {
    if (engine === "native") return sitExam(await visit(t, await serve("--exam", ownFile())));
    const page = join(folder(), "exam.html");
    execFileSync(join(ROOT, "scripts/page"), ["--exam", "--output", page, ownFile()], {
      stdio: "pipe",
    });
    assert.doesNotMatch(readFileSync(page, "utf8"), /A secret/);
    await sitExam(await visit(t, `${pathToFileURL(page)}#lesson=week%203`));
  });
}

function ownFile() {
  const path = join(folder(), "week 3.lesson");
  writeFileSync(path, OWN);
  return path;
}

/** Solves the teacher's lesson, and hands it in after a reload. */
async function sitExam(student) {
  await student.reads("#lessonPanel h2", "Down </script>");
  await student.type("solution", "hint", "crash 1", "check");
  assert.doesNotMatch(await student.text("main"), /secret|Solution/);
  await student.page.waitForURL(({ hash }) => {
    const run = new URLSearchParams(hash).get("run");
    return run !== null && inflateSync(Buffer.from(run, "base64url")).includes("was checked");
  });
  await student.page.reload();
  await student.reads(".verdict", "Solved");
  assert.equal(await grade(student, ownFile()), "pass");
}

async function reopen(user, lesson) {
  await user.press("Lessons");
  await user.page.locator(`[data-lesson=${lesson}]`).click();
  await user.idle();
}

/** Hands in, and returns the result in the teacher's table. */
async function grade(user, lesson) {
  const { path } = await user.download("Hand in");
  const { stdout } = spawnSync(PROGRAM, ["grade", lesson, path], { encoding: "utf8" });
  return stdout.split("\n")[1].split(",")[2];
}
