// Joins the page and its engine in one file, with the lessons of a teacher. `scripts/page` runs it:
// bundle.js MODULE.wasm OUT.html [--exam] [LESSON...]

import { createHash } from "node:crypto";
import { mkdirSync, readFileSync, writeFileSync } from "node:fs";
import { dirname, join, parse } from "node:path";
import { gzipSync } from "node:zlib";
import { build } from "esbuild";
import { load } from "./page/engines/wasm.js";
import { decodeText } from "./page/text.js";

const [module, out, ...rest] = process.argv.slice(2);
const folder = join(import.meta.dirname, "page");

const singleFileEngine = {
  name: "single-file-engine",
  setup: (bundler) =>
    bundler.onResolve({ filter: /engines\/index\.js$/ }, () => ({
      path: join(folder, "engines/single-file.js"),
    })),
};

/** Returns a script or a style sheet with all that it imports, and without a tag that would end it. */
async function bundle(file, format) {
  const { outputFiles } = await build({
    entryPoints: [join(folder, file)],
    plugins: [singleFileEngine],
    loader: { ".svg": "dataurl" },
    bundle: true,
    minify: true,
    write: false,
    format,
  });
  return outputFiles[0].text;
}

/** Has the engine check each lesson, and returns them as the page gets them. */
async function lessons(paths, exam) {
  const [engine, found] = [await load(readFileSync(module)), new Map()];
  for (const path of paths) {
    const [{ name }, text] = [parse(path), decodeText(readFileSync(path))];
    const { error, hello, output } = JSON.parse(
      engine(JSON.stringify({ op: "add_lesson", name, text })),
    );
    if (error) throw new Error(error);
    for (const doubt of output) console.error(`scripts/page: ${doubt.text}`);
    if (found.has(name.toLowerCase())) throw new Error(`${path}: another lesson has this name`);
    const lesson = hello.lessons.find((it) => it.name === name);
    found.set(name.toLowerCase(), { name, text: exam ? lesson.exam : text });
  }
  return [...found.values()];
}

const paths = rest.filter((argument) => argument !== "--exam");
const own = await lessons(paths, rest.includes("--exam")).catch(({ message }) => {
  console.error(`scripts/page: ${message}`);
  process.exit(2);
});

let html = readFileSync(join(folder, "index.html"), "utf8");
const sheets = /\s*<link rel="stylesheet" href="([^"]+)" \/>/g;
const entry = /<script type="module" src="([^"]+)"><\/script>/;

const styles = await Promise.all([...html.matchAll(sheets)].map(([, file]) => bundle(file)));
const style = styles.join("");
const script = await bundle(html.match(entry)[1], "esm");
const worker = await bundle("engines/worker.js", "iife");
const engine = gzipSync(readFileSync(module), { level: 9 }).toString("base64");

// Nothing runs but this script, and nothing leaves the page.
const hash = (text) => `'sha256-${createHash("sha256").update(text).digest("base64")}'`;
const policy = [
  "default-src 'none'",
  `script-src ${hash(script)} 'wasm-unsafe-eval'`,
  `style-src ${hash(style)}`,
  "worker-src blob:",
  "img-src data: blob:",
  "base-uri 'none'",
  "form-action 'none'",
].join("; ");

const head = [
  `<meta http-equiv="Content-Security-Policy" content="${policy}" />`,
  `<style>${style}</style>`,
  `<script type="module">${script}</script>`,
];
const data = [
  `<script type="text/plain" id="engine-worker">${worker}</script>`,
  `<script type="text/plain" id="engine-module">${engine}</script>`,
  `<script type="text/plain" id="engine-lessons">${JSON.stringify(own).replaceAll("<", "\\u003c")}</script>`,
];
// The replacements are functions, because `$` has a special meaning in a string.
html = html
  .replace(sheets, "")
  .replace("</body>", () => `${data.join("\n")}\n</body>`)
  .replace(entry, () => head.join("\n"));

mkdirSync(dirname(out), { recursive: true });
writeFileSync(out, html);
const megabytes = (bytes) => `${(bytes / 1e6).toFixed(2)} MB`;
console.log(
  `${out}: ${megabytes(Buffer.byteLength(html))}, ${megabytes(gzipSync(html).length)} compressed`,
);
