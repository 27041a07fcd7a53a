// A web application of another origin keeps its pictures in a bucket. Its server signs, and its page
// in Chromium talks to the S3 port directly. The signing here shares no code with jangada's.

import assert from "node:assert/strict";
import { createHash, createHmac } from "node:crypto";
import { once } from "node:events";
import { createServer } from "node:http";
import { after, before, test } from "node:test";
import { launch } from "./browsers.js";
import { Cluster, PATIENCE_MS } from "./cluster.js";
import { stop } from "./support.js";

const ALGORITHM = "AWS4-HMAC-SHA256";

const cluster = new Cluster();
const [own, foreign] = [createServer(respond), createServer(respond)];
const originOf = (site) => `http://127.0.0.1:${site.address().port}`;
let browser, accessKey;
/** The host of the S3 port that the application uses. */
let s3;

before(async () => {
  for (const site of [own, foreign]) await once(site.listen(0, "127.0.0.1"), "listening");
  browser = await launch.chromium();
  await cluster.start(3);
  await cluster.run("bucket", "create", "media", "--public", "*", "--cors", originOf(own));
  accessKey = JSON.parse(await cluster.run("key", "create", "app", "--write", "media", "-ojson"));
  s3 = cluster.servers[0].s3;
});

after(async () => {
  await Promise.all([browser?.close(), cluster.stop()]);
  for (const site of [own, foreign]) site.close();
  await stop();
});

function respond(request, response) {
  const [, route, key] = request.url.split("/");
  if (route === "sign") return response.end(JSON.stringify(permit(key)));
  response.setHeader("Content-Type", "text/html").end("<!doctype html><title>Album</title>");
}

/** Returns a presigned URL and the fields of a form, each of which lets a page store one key. */
function permit(key) {
  const date = new Date().toISOString().replace(/[-:]|\.\d+/g, "");
  const scope = `${date.slice(0, 8)}/us-east-1/s3/aws4_request`;
  const hmac = (secret, text) => createHmac("sha256", secret).update(text).digest();
  const sign = (text) =>
    [...scope.split("/"), text].reduce(hmac, `AWS4${accessKey.secret}`).toString("hex");
  const signer = {
    "X-Amz-Algorithm": ALGORITHM,
    "X-Amz-Credential": `${accessKey.id}/${scope}`,
    "X-Amz-Date": date,
  };

  const query = new URLSearchParams({
    ...signer,
    "X-Amz-Expires": 600,
    "X-Amz-SignedHeaders": "host",
  });
  const canonical = `PUT\n/media/${key}\n${query}\nhost:${s3}\n\nhost\nUNSIGNED-PAYLOAD`;
  const hash = createHash("sha256").update(canonical).digest("hex");
  query.set("X-Amz-Signature", sign([ALGORITHM, date, scope, hash].join("\n")));

  const fields = { key, "Content-Type": "image/png", ...signer };
  const conditions = [
    { bucket: "media" },
    ["content-length-range", 1, 1 << 20],
    ...Object.entries(fields).map(([name, value]) => ({ [name]: value })),
  ];
  const policy = btoa(JSON.stringify({ expiration: new Date(Date.now() + 600_000), conditions }));
  return {
    PUT: `http://${s3}/media/${key}?${query}`,
    POST: `http://${s3}/media`,
    fields: { ...fields, policy, "X-Amz-Signature": sign(policy) },
  };
}

/** In the page, this uploads a picture of this width, and returns the status. */
async function upload({ method, key, width = 1 }) {
  const canvas = new OffscreenCanvas(width, 1);
  canvas.getContext("2d").fillRect(0, 0, width, 1);
  const file = await canvas.convertToBlob();
  const signed = await (await fetch(`/sign/${key}`)).json();
  const form = new FormData();
  for (const [name, value] of Object.entries({ ...signed.fields, file })) form.append(name, value);
  // Like every S3 client, the page repeats a request after a 5xx. It repeats no failure of CORS.
  for (let attempts = 1; ; attempts++) {
    const { status } = await fetch(signed[method], {
      method,
      body: method === "PUT" ? file : form,
    });
    if (status < 500 || attempts === 10) return status;
  }
}

/** In the page, this shows a picture, and returns its width. */
async function show(src) {
  const image = document.body.appendChild(Object.assign(new Image(), { src }));
  await image.decode();
  return image.naturalWidth;
}

async function open(t, url) {
  const page = await browser.newPage();
  page.setDefaultTimeout(PATIENCE_MS);
  t.after(() => page.close());
  await page.goto(url);
  return page;
}

test("a page of a foreign origin can neither put a file nor read an answer", async (t) => {
  await cluster.put("media/known");
  const [friend, stranger] = [await open(t, originOf(own)), await open(t, originOf(foreign))];
  const read = (page) =>
    page.evaluate(async (url) => (await fetch(url)).text(), `http://${s3}/media/known`);
  assert.equal(await read(friend), "x");
  await assert.rejects(read(stranger), /Failed to fetch/);
  await assert.rejects(
    stranger.evaluate(upload, { method: "PUT", key: "foreign" }),
    /Failed to fetch/,
  );
  assert.deepEqual(await cluster.names("media/foreign"), []);
});

test("a stored public page runs no script", async (t) => {
  const body = "<p>inert</p><script>document.querySelector('p').textContent = 'active'</script>";
  await cluster.json("files/media/page.html?type=text/html", { method: "PUT", body });
  const page = await open(t, `http://${s3}/media/page.html`);
  assert.equal(await page.textContent("p"), "inert");
  assert.equal(await page.evaluate(() => origin), "null");
});

test("a page uploads by PUT and by POST, and shows the pictures, while the leader is killed", async (t) => {
  const page = await open(t, originOf(own));
  const leader = await cluster.leader();
  s3 = cluster.servers.find((server) => server !== leader).s3;
  const widths = [];
  const shows = async (width) =>
    assert.equal(await page.evaluate(show, `http://${s3}/media/${width}.png`), width);
  const publish = async ([method, status]) => {
    const width = widths.push(widths.length + 1);
    assert.equal(await page.evaluate(upload, { method, key: `${width}.png`, width }), status);
    await shows(width);
  };
  const round = () => Promise.all(Object.entries({ PUT: 200, POST: 204 }).map(publish));

  await round();
  // The leader dies when the page asks for a signature, so both uploads meet the election.
  let killed;
  own.prependOnceListener("request", () => (killed = leader.kill()));
  await round();
  assert.deepEqual(await killed, [null, "SIGKILL"]);
  await round();
  // The browser has cached nothing from the other survivor.
  s3 = cluster.servers.findLast((server) => server !== leader).s3;
  for (const width of widths) await shows(width);
});
