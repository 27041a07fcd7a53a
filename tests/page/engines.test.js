// The engine in WebAssembly does what the native one does. Both are asked without a browser.

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { after, before, test } from "node:test";
import { gunzipSync, gzipSync } from "node:zlib";
import { load } from "../../src/web/page/engines/wasm.js";
import { ROOT, serve, stop } from "./support.js";

const html = readFileSync(join(ROOT, "target/page/index.html"), "utf8");
const engine = gunzipSync(Buffer.from(html.match(/id="engine-module">([^<]*)/)[1], "base64"));
let wasm;
let native;

before(async () => {
  const answer = await load(engine);
  wasm = (request) => JSON.parse(answer(JSON.stringify(request)));
  const address = `${await serve()}engine/test`;
  native = async (request) =>
    (await fetch(address, { method: "POST", body: JSON.stringify(request) })).json();
});
after(stop);

/** Asks both engines, and returns their answer. */
async function both(request) {
  const answer = await native(request);
  assert.equal(answer.error, undefined, JSON.stringify(request));
  assert.deepEqual(wasm(request), answer);
  return answer;
}

test("the single file has at most 2.5 MB when it is compressed", () => {
  assert(gzipSync(html).length <= 2.5e6);
});

test("the engine has no path of the machine that built it", () => {
  for (const path of [join(ROOT, "src/web"), join(ROOT, "target"), "/.cargo/", "/.cache/"]) {
    assert(!engine.includes(path), path);
  }
});

test("every example has the same fingerprint", async (t) => {
  const { examples, talks } = wasm({ op: "hello" }).hello;
  assert(examples.length > 20);
  for (const { name } of [...examples, ...talks]) {
    await t.test(name, async () => {
      const { frame, output } = await both({ op: "open", example: name });
      assert(!output.some(({ kind }) => kind === "error"), JSON.stringify(output));
      assert.match((await both({ op: "goto", at: frame.end })).frame.fingerprint, /^\d{2,}:/);
    });
  }
});

test("every lesson is solved with the same answers", async (t) => {
  for (const { name, solution } of wasm({ op: "hello" }).hello.lessons) {
    await t.test(name, async () => {
      await both({ op: "open", lesson: name });
      for (const line of solution) await both({ op: "run", line });
      assert((await both({ op: "run", line: "check" })).frame.lesson.verdict.passed);
    });
  }
});

test("a server that panics ends an engine, and the next shows the moment before", () => {
  const { solution } = wasm({ op: "hello" }).hello.lessons.find(({ name }) => name === "any-log");
  wasm({ op: "open", lesson: "any-log" });
  for (const line of solution) wasm({ op: "run", line });
  const { error, frame } = wasm({ op: "play", to: 5000 });
  assert.match(error, /committed entries are never removed/);
  const red = frame.lamps.filter(({ violation }) => violation);
  assert.deepEqual(
    red.map(({ id }) => id),
    ["leader_completeness", "other"],
  );
  assert.equal(red[1].violation.at, frame.now + 1);
  assert(wasm({ op: "run", line: "check" }).frame.lesson.verdict.passed);
  assert.equal(wasm({ op: "goto", at: 100 }).error, undefined);
});
