// Gives the tests the page of `jangada browse` in Chromium, in front of a cluster of one server.
// Each test has a top folder of its own.

import assert from "node:assert/strict";
import { after, before } from "node:test";
import { launch } from "../browsers.js";
import { Cluster, PATIENCE_MS } from "../cluster.js";
import { stop } from "../support.js";

export const cluster = new Cluster();
/** The address of the page for a token with all roles. */
export let address;
// The tests share one tab, because a new one takes longer than most of them do.
let browser, page;
let visits = 0;
const faults = [];

before(async () => {
  browser = await launch.chromium();
  [page] = await Promise.all([browser.newPage(), cluster.start(1, { archive: true })]);
  address = await cluster.browse();
  page.setDefaultTimeout(PATIENCE_MS);
  page.on("pageerror", (error) => faults.push(error.stack));
  page.on("console", (said) => /Security Policy/.test(said.text()) && faults.push(said.text()));
  page.on("dialog", (dialog) => {
    if (dialog.type() !== "beforeunload") faults.push(`a script has run: ${dialog.message()}`);
    dialog.accept();
  });
  // Polling is hastened. The slow one beside the stream is left out, as it would hide a broken stream.
  await page.addInitScript(() => {
    const wait = setTimeout;
    window.setTimeout = (call, ms) => ms === 10_000 || wait(call, ms === 2000 ? 200 : ms);
  });
});
after(() => Promise.all([browser?.close(), cluster.stop()]).then(stop));

/** Loads the page for the test `t`. */
export async function visit(
  t,
  fragment,
  { url = address, width = 1000, colorScheme = "light" } = {},
) {
  t.after(async () => {
    await page.unrouteAll({ behavior: "ignoreErrors" });
    assert.deepEqual(faults.splice(0), []);
  });
  await page.setViewportSize({ width, height: 600 });
  await page.emulateMedia({ colorScheme });
  // A new fragment alone would not load the page again.
  await page.goto(`${url}?${++visits}#${fragment}`);
  await page.waitForFunction(() => document.querySelector("main h2"));
  return new User(page);
}

class User {
  constructor(page) {
    this.page = page;
  }

  /** Returns the topmost dialog, or else the page. */
  get #top() {
    return this.page.locator("body, dialog[open]").last();
  }

  link(name) {
    return this.page.getByRole("link", { name, exact: true });
  }

  field(label) {
    return this.#top.getByLabel(label, { exact: true });
  }

  async press(...names) {
    for (const name of names) await this.#top.getByRole("button", { name, exact: true }).click();
  }

  /** Presses buttons, and waits until the dialogs have closed. */
  async finish(...names) {
    await this.press(...names);
    await this.page.locator("dialog").first().waitFor({ state: "detached" });
  }

  /** Waits until this part of the page has this text. */
  reads(selector, text) {
    return this.page.locator(selector).filter({ hasText: text }).first().waitFor();
  }

  /** Waits until the table has exactly these names. */
  lists(...names) {
    return this.page.waitForFunction(
      (names) =>
        [...document.querySelectorAll(".name a")].map((it) => it.textContent).join() === names,
      names.join(),
    );
  }

  async upload(paths, button = "Upload files") {
    const [chooser] = await Promise.all([
      this.page.waitForEvent("filechooser"),
      this.press(button),
    ]);
    await chooser.setFiles(paths);
  }
}
