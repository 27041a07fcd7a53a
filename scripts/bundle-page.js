// Joins the page and its engine in one file: bundle-page.js MODULE.wasm OUT.html. `scripts/page` runs it.

import { createHash } from "node:crypto";
import { mkdirSync, readFileSync, writeFileSync } from "node:fs";
import { dirname, join } from "node:path";
import { gzipSync } from "node:zlib";
import { build } from "esbuild";

const [module, out] = process.argv.slice(2);
const folder = join(import.meta.dirname, "../src/web/page");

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
];
// Functions, because `$` means something in a replacement that is a string.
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
