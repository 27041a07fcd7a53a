// These tests use the page with few roles, without a mouse, and on a phone.

import assert from "node:assert/strict";
import { test } from "node:test";
import { axe } from "../tools.js";
import { cluster, visit } from "./support.js";

for (const [roles, ofFile, ofBuckets] of [
  ["read", [], []],
  ["read,admin", ["Share"], ["Settings"]],
]) {
  test(`a token with the roles ${roles} is offered only what it may do`, async (t) => {
    await cluster.put("roles/a");
    const url = await cluster.browse({ JANGADA_TOKEN: cluster.tokens[roles] });
    const user = await visit(t, "files?folder=roles/&file=roles/a", { url });
    const buttons = (within) =>
      user.page
        .locator(`${within} button`)
        .evaluateAll((all) => all.map((it) => it.ariaLabel ?? it.textContent));
    assert.deepEqual(await buttons("main"), ["Close the preview", ...ofFile]);
    assert.equal(await user.link("Keys").isVisible(), roles.includes("admin"));
    await user.link("Buckets").click();
    await user.reads("[aria-label=roles]", "1 file");
    assert.deepEqual(await buttons(":is(main > .heading, [aria-label=roles])"), ofBuckets);
    assert.equal((await fetch(`${url}../v1/files/roles/a`, { method: "DELETE" })).status, 403);
  });
}

test("the keyboard alone finds, opens and deletes a file", async (t) => {
  for (const name of ["a", "in/b", "in/c", "in/d"]) await cluster.put(`typed/${name}`);
  const user = await visit(t, "files?folder=typed/");
  const keys = async (...all) => {
    for (const key of all) await user.page.keyboard.press(key);
  };
  await keys("/", "i");
  await user.lists("in/");
  await keys("ArrowDown", "Enter");
  await user.lists("b", "c", "d");
  await keys("ArrowDown", "ArrowDown", "Enter");
  await user.reads("#preview:focus", "typed/in/c");
  await keys("ArrowDown");
  await user.reads("#preview:focus", "typed/in/d");
  await keys("ArrowUp");
  await user.reads("#preview:focus", "typed/in/c");
  await keys("Escape");
  await user.reads("a:focus", /^c$/);
  await keys("Tab", "Enter", "c", "2", "Enter");
  await user.reads("a:focus", /^c2$/);
  await keys("Tab", "Tab", "Enter", "Tab", "Enter");
  await user.lists("b", "d");
  await user.reads("a:focus", /^d$/);
});

for (const [width, colorScheme] of [
  [360, "dark"],
  [1200, "light"],
]) {
  test(`the views fit ${width} pixels, and axe finds no fault in the ${colorScheme}`, async (t) => {
    const name = "long".repeat(30);
    await cluster.run(
      "bucket",
      "create",
      "wide",
      "--public=*",
      "--cors=https://a.test",
      "--expire=7",
    );
    await cluster.put(`wide/${name}`, name);
    const user = await visit(t, "files?folder=wide/", {
      width,
      colorScheme,
    });
    await user.page.evaluate(axe.source);
    const audit = async (selector) => {
      await user.page.locator(selector).waitFor();
      const faults = await user.page.evaluate(async () => {
        const { violations } = await window.axe.run({ resultTypes: ["violations"] });
        const wide = [...document.querySelectorAll("html, dialog, .card")].filter(
          (it) => it.scrollWidth > it.clientWidth,
        );
        return [
          ...violations.map(({ id, nodes }) => `${id}: ${nodes[0].html}`),
          ...wide.map((it) => `too wide: ${it.tagName}`),
        ];
      });
      assert.deepEqual(faults, [], selector);
    };
    await audit(".listing");
    await user.link(name).click();
    await audit("#preview");
    await user.link("Servers").click();
    await audit(".records");
    await user.link("Buckets").click();
    await user.field("wide").getByRole("button", { name: "Settings" }).click();
    await audit("dialog");
  });
}
