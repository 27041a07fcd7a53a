// Starts the browsers and the engines, and gives the tests the page as a user has it.
//
// JANGADA is the program, by default the optimized one of scripts/check, which has the museum.
// JANGADA_ENGINES=native or =file tests one engine alone. CHROMIUM and FIREFOX are the browsers, if
// they are not on the PATH. JANGADA_SCREENSHOTS is a folder for the last picture of every page.

import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, readFileSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { createInterface } from "node:readline";
import { fileURLToPath, pathToFileURL } from "node:url";
import { encode } from "../../src/web/page/fragment.js";
import { launch } from "./browsers.js";

export const ROOT = fileURLToPath(new URL("../..", import.meta.url));
export const PROGRAM = process.env.JANGADA ?? join(ROOT, "target/optimized/debug/jangada");
export const ENGINES = (process.env.JANGADA_ENGINES ?? "native,file").split(",");
/** For the tests of what the page does by itself. That the engines agree is tested without it. */
export const [ANY_ENGINE] = ENGINES;

const SCREENSHOTS = process.env.JANGADA_SCREENSHOTS;

/** Only a test that fails waits this long. */
const PATIENCE_MS = Number(process.env.JANGADA_PATIENCE_MS ?? 90_000);

/** S1 leads five servers, and no other timer runs out unless it is told to. */
export const CALM = `servers 5
seed 1
raft paper
latency 15ms
timer all hold
timer 1 expire
wait 130ms
`;

const cleanups = [];
const browsers = {};
let native;
let taken = 0;

/** Ends all that was started. */
export async function stop() {
  for (const cleanup of cleanups.splice(0).reverse()) await cleanup();
}

export function folder() {
  const path = mkdtempSync(join(tmpdir(), "jangada-page-"));
  cleanups.push(() => rmSync(path, { recursive: true, force: true }));
  return path;
}

/** Starts the program, to run until `stop`. */
export function start(...args) {
  const child = spawn(PROGRAM, args, { cwd: folder(), stdio: ["ignore", "pipe", "pipe"] });
  child.said = "";
  child.stderr.on("data", (text) => (child.said += text));
  const ended = once(child, "exit");
  cleanups.push(() => (child.kill("SIGKILL"), ended));
  return child;
}

/** Starts `jangada web`, and returns its address. */
export function serve(...args) {
  return serveWith("web", ...args);
}

/** Starts any command that serves the page, and returns its address. */
export async function serveWith(...args) {
  const child = start(...args, "--no-open", "--port", "0");
  for await (const line of createInterface({ input: child.stdout })) return line;
  throw new Error(`jangada ${args.join(" ")} has ended without an address: ${child.said}`);
}

export async function address(engine) {
  if (engine === "native") return (native ??= serve());
  return pathToFileURL(join(ROOT, "target/page/index.html")).href;
}

async function started(name) {
  const browser = await launch[name]();
  cleanups.push(() => browser.close());
  return browser;
}

/**
 * Opens a page in a browser profile of its own, until the end of the test `t`. With reduced motion,
 * which is the default here, no time passes unless the test says so.
 */
export async function visit(t, url, { browser = "chromium", ...options } = {}) {
  const context = await (
    await (browsers[browser] ??= started(browser))
  ).newContext({
    viewport: { width: 1440, height: 900 },
    reducedMotion: "reduce",
    ...options,
  });
  context.setDefaultTimeout(PATIENCE_MS);
  // The page draws the seed of a new run from this.
  await context.addInitScript(() => (Math.random = () => 0.000011));
  const page = await context.newPage();
  const faults = [];
  page.on("pageerror", (error) => faults.push(error.stack));
  page.on("console", (said) => said.type() === "error" && faults.push(said.text()));
  page.on("dialog", (dialog) => faults.push(`a script has run: ${dialog.message()}`));
  page.on("request", (request) => {
    const own = [url.replace(/[^/]*(#.*)?$/, ""), "blob:", "data:"];
    if (!own.some((start) => request.url().startsWith(start))) faults.push(request.url());
  });
  t.after(async () => {
    if (SCREENSHOTS)
      await page.screenshot({
        path: join(SCREENSHOTS, `${t.name.replace(/\W+/g, "-")}-${++taken}.png`),
      });
    await context.close();
    assert.deepEqual(faults, [], "the page reports no error, and asks no other host");
  });
  await page.goto(url);
  await page.waitForSelector("html[data-ready]", { state: "attached" });
  return new User(page);
}

/** Opens a scenario at a moment. */
export async function visitRun(t, engine, text = CALM, at = 200, options = {}) {
  return visit(t, (await address(engine)) + (await encode({ text, at })), options);
}

class User {
  constructor(page) {
    this.page = page;
  }

  /** Waits until the engine has answered all that it was asked. */
  async idle() {
    await this.page.waitForSelector("html[data-busy=false]", { state: "attached" });
  }

  /** A string is the whole name of a button. */
  button(name, within = "body") {
    return this.page.locator(within).getByRole("button", { name, exact: true });
  }

  async press(name, within) {
    await this.button(name, within).first().click();
    await this.idle();
  }

  async key(...keys) {
    for (const key of keys) {
      await this.page.keyboard.press(key);
      await this.idle();
    }
  }

  async type(...lines) {
    for (const line of lines) {
      await this.page.locator("#line").fill(line);
      await this.key("Enter");
    }
  }

  async tab(name) {
    await this.page.getByRole("tab", { name }).click();
    await this.idle();
  }

  /** Presses a button in the card of a server. */
  async tell(id, name) {
    await this.press(new RegExp(`^S${id},`), "#ring");
    await this.press(name, "#card");
  }

  /** Waits until a server is shown as this, such as `leader` or `crashed`. */
  async sees(id, standing) {
    await this.button(new RegExp(`^S${id}, ${standing},`), "#ring").waitFor();
  }

  /** Waits until this part of the page has this text. */
  async reads(selector, text) {
    await this.page.locator(selector).filter({ hasText: text }).first().waitFor();
  }

  text(selector) {
    return this.page.locator(selector).textContent();
  }

  count(selector) {
    return this.page.locator(selector).count();
  }

  /** The line that the prompt shows for the last click. */
  async lastLine() {
    const shown = this.page.locator("#prompt output, #prompt .line");
    return shown.last().textContent();
  }

  async moment() {
    await this.idle();
    const { now, fingerprint } = await this.page.evaluate(() => ({
      ...document.documentElement.dataset,
    }));
    return { now: Number(now), fingerprint };
  }

  /** Drags the handle of the tape to about this time. */
  async drag(to) {
    const slider = this.page.getByRole("slider", { name: "Time" });
    const span = Number(await slider.getAttribute("max"));
    const { x, y, width, height } = await this.page.locator("#tape").boundingBox();
    const { now } = await this.moment();
    await this.page.mouse.move(x + (width * now) / span, y + height / 2);
    await this.page.mouse.down();
    await this.page.mouse.move(x + (width * to) / span, y + height / 2, { steps: 3 });
    await this.page.mouse.up();
    await this.idle();
  }

  /** The link of Share. */
  async link() {
    await this.press("Share");
    const link = await this.page.getByLabel("Link", { exact: true }).inputValue();
    await this.press("Close", "#sheet");
    return link;
  }

  /** Presses a button that saves a file. */
  async download(name) {
    const [download] = await Promise.all([this.page.waitForEvent("download"), this.press(name)]);
    const path = join(folder(), download.suggestedFilename());
    await download.saveAs(path);
    return { path, text: readFileSync(path, "utf8") };
  }

  /** Presses a button that asks for a file. */
  async upload(name, file, content) {
    const [chooser] = await Promise.all([this.page.waitForEvent("filechooser"), this.press(name)]);
    await chooser.setFiles({ name: file, mimeType: "text/plain", buffer: Buffer.from(content) });
  }

  async drop(name, text) {
    const dataTransfer = await this.page.evaluateHandle(
      ([name, text]) => {
        const transfer = new DataTransfer();
        transfer.items.add(new File([text], name));
        return transfer;
      },
      [name, text],
    );
    await this.page.dispatchEvent("#ring", "drop", { dataTransfer });
  }
}
