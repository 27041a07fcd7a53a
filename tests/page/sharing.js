// These tests share runs as links and as files, and open some that come from strangers.

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { test } from "node:test";
import { encode } from "../../src/web/page/fragment.js";
import { CALM, ENGINES, PROGRAM, address, visit, visitRun } from "./support.js";

const MARKUP = "<img src=x onerror=alert(1)></text><script>alert(2)</script>";

for (const engine of ENGINES) {
  test(`${engine}: a run comes back from the address, a pasted link and a file`, async (t) => {
    const user = await visitRun(t, engine);
    await user.press("Write");
    await user.type("play 33ms");
    await user.press("Crash the leader");
    await user.type("timer 3 expire", "play 300ms", "rewind 100ms");
    const moment = await user.moment();
    await user.page.waitForURL(new RegExp(`&at=${moment.now}$`));
    await user.page.reload();
    await user.sees(3, "candidate");
    assert.deepEqual(await user.moment(), moment);

    await user.page.context().grantPermissions(["clipboard-read", "clipboard-write"]);
    await user.press("Share");
    await user.page.getByLabel("Published at").fill("https://example.org/raft/");
    await user.press("Copy");
    await user.reads("#notice", "copied");
    await user.press("Dismiss");
    const link = await user.page.evaluate(() => navigator.clipboard.readText());
    assert.match(link, /^https:\/\/example\.org\/raft\/#run=/);
    await user.press("Runs");
    const saved = await user.download("Save this run");
    assert.match(execFileSync(PROGRAM, ["run", saved.path], { encoding: "utf8" }), /^ok/);

    await user.page.getByLabel("Servers", { exact: true }).fill("3");
    await user.press("Start");
    assert.equal(await user.count("#ring .server"), 3);
    await user.press("Runs");
    await user.page.getByLabel("Link", { exact: true }).fill(` ${link} `);
    await user.press("Open the link");
    await user.sees(3, "candidate");
    assert.deepEqual(await user.moment(), moment);

    await user.press("Runs");
    await user.upload("Open a file…", "two.jangada", Buffer.from("\ufeffservers 2\r\n", "utf16le"));
    await user.reads(".members", /^voters S1 S2$/);
    await user.drop("run.jangada", saved.text);
    await user.reads("#tape", "crash 1");
    await user.type(`goto ${moment.now}ms`);
    assert.deepEqual(await user.moment(), moment);
  });

  test(`${engine}: a stranger's text stays text`, async (t) => {
    const name = "<b onclick=alert(3)>";
    const text = `# ${MARKUP}\n${CALM}write "${name}" "${MARKUP}"\nwait 100ms\n`;
    const user = await visitRun(t, engine, text, 300);
    await user.reads("#tape", name);
    await user.tab("Files");
    assert.equal(await user.text(".file b"), name);
    assert.equal(await user.text(".file pre"), MARKUP);
    await user.press(/^Entry 3 /);
    await user.reads("#card", name);
    await user.type(MARKUP);
    await user.reads(".transcript", MARKUP);
    await user.press("Talks");
    await user.press("Present this run");
    await user.reads("#caption", MARKUP);
    assert.equal(await user.count("body img, b[onclick], main script"), 0);
  });

  test(`${engine}: what cannot be opened says why, and the run goes on`, async (t) => {
    const link = await encode({ text: CALM, at: 200 });
    const user = await visit(t, (await address(engine)) + link.slice(0, 30));
    await user.reads("#notice", "damaged, or was cut short");
    await user.type("play 1s");
    const before = await user.moment();
    const refused = async (message) => {
      await user.reads("#notice", message);
      await user.press("Dismiss");
      assert.deepEqual(await user.moment(), before);
    };
    const follow = (fragment) => user.page.evaluate((hash) => (location.hash = hash), fragment);
    await follow(await encode({ text: "#".repeat(20_000_000), at: 0 }));
    await refused(/link is longer than \d+ KiB/);
    await follow("#lesson=none-such");
    await refused("none-such");
    await user.drop("long.jangada", "#".repeat(2_000_000));
    await refused(/long\.jangada is longer than/);
    await user.drop("typo.jangada", "servers 3\ncrsh 1\n");
    await refused("crsh");
    await user.type(`load ${PROGRAM}`);
    await user.reads(".transcript .error", "jangada");
  });
}
