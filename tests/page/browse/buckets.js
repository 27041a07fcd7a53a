// These tests manage buckets, access keys and links.

import assert from "node:assert/strict";
import { test } from "node:test";
import { until } from "../cluster.js";
import { cluster, visit } from "./support.js";

const settingsOf = async (name) => (await cluster.json(`buckets/${name}`)).settings;
const configure = (name, change) =>
  cluster.fetch(`buckets/${name}?create=true`, { method: "POST", body: JSON.stringify(change) });
const pressOn = (user, bucket, name) => user.field(bucket).getByRole("button", { name }).click();

test("a bucket is created, made public only with consent, and deleted", async (t) => {
  const user = await visit(t, "buckets");
  await user.press("New bucket");
  await user.field("Name").fill("site");
  await user.finish("Create");
  await pressOn(user, "site", "Settings");
  await user.press("Add readable prefix", "Save");
  await user.reads("dialog", "Everybody may read all files.");
  await user.press("Cancel");
  await user.field("Everybody may read").fill("www/*");
  assert.deepEqual((await settingsOf("site")).public_read, []);
  await user.field("Quota").fill("1.5 MiB");
  await user.finish("Save", "Apply");
  await user.reads("[aria-label=site]", /“www\/”.*of 1.5\sMiB/);

  await cluster.put("site/www/a #1", "for all");
  await user.page.evaluate(() => (location.hash = "files?folder=site/www/"));
  await user.reads("#rules", "Everybody may read files that begin with “www/”.");
  await user.link("a #1").click();
  assert.equal(await (await fetch(await user.field("Public URL").inputValue())).text(), "for all");
  await user.finish("Delete", "Delete");
  await cluster.put("site/empty/", "");
  await user.link("Buckets").click();
  await pressOn(user, "site", "Delete");
  await user.press("Delete");
  await user.reads("dialog", "empty folders");
  await cluster.fetch("files/site/empty/?verbatim=true", { method: "DELETE" });
  await user.finish("Delete");
  await assert.rejects(settingsOf("site"), /no_such_file/);
});

test("editing settings keeps what the form does not show, and what others changed", async (t) => {
  await configure("rules", {
    public_read: ["odd*"],
    quota: 1_234_567,
    cors: [{ id: "c", origins: ["*.a.test"], methods: ["GET"], headers: ["x-a"], max_age: 7 }],
    expiry: [{ id: "e", prefix: "tmp/", tags: { old: "yes" }, larger_than: 5, days: 9 }],
  });
  const user = await visit(t, "buckets");
  await pressOn(user, "rules", "Settings");
  for (const [label, wrong, right] of [
    ["Origins", "b.test", "*.a.test, https://B.test:443/"],
    ["Prefix", "*.log", "logs/*"],
  ]) {
    await user.field(label).fill(wrong);
    assert.match(await user.field(label).evaluate((it) => it.validationMessage), /^Write /);
    await user.field(label).fill(right);
  }
  await user.field("Days for files").fill("2");
  await configure("rules", { tags: { set: "meanwhile" } });
  const expected = await settingsOf("rules");
  await user.finish("Save", "Apply");
  expected.cors[0].origins = ["*.a.test", "https://b.test"];
  expected.expiry[0].prefix = "logs/";
  expected.expiry[0].days = 2;
  assert.deepEqual(await settingsOf("rules"), expected);

  await pressOn(user, "rules", "Settings");
  await user.field("Quota").fill("");
  await configure("rules", { quota: 5 });
  await user.press("Save");
  await user.reads("dialog", "Somebody has changed these settings");
});

test("a new name that expires or is public needs consent", async (t) => {
  await configure("aging", {
    public_read: ["tmp/in/"],
    expiry: [
      { prefix: "tmp/", tags: { old: "yes" }, days: 7 },
      { prefix: "far/", days: 36_524 },
    ],
  });
  await cluster.json("files/young/in/a?modified=2020-01-01T12:00:00Z", {
    method: "PUT",
    body: "x",
  });
  await cluster.fetch("tags/young/in/a", { method: "PUT", body: '{"tags":{"old":"yes"}}' });
  const user = await visit(t, "files?search=young");
  await user.press("Delete young/");
  await user.reads("dialog", "stay behind");
  await user.finish("Cancel");
  await user.press("Rename young/");
  await user.reads("dialog", "stay behind");
  await user.field("New name").fill("aging/tmp");
  await user.press("Rename");
  await user.reads("dialog", /will delete files of this folder at once.*able to read/);
  await user.press("Cancel");
  // The field selects the last part of the name when it gets the focus.
  await user.field("New name").focus();
  await user.page.keyboard.type("far");
  await user.finish("Rename", "Rename anyway");
  const date = await user.page.evaluate(() => {
    location.hash = "files?folder=aging/far/in/&file=aging/far/in/a";
    return new Date("2120-01-02").toLocaleString([], { dateStyle: "medium", timeStyle: "short" });
  });
  await user.reads("#preview", `Expires${date}`);
  await user.reads("#rules", /^Deletes files that begin with “far\/” after 36,524 days.$/);
  await user.press("Rename");
  await user.field("New name").fill("aging/tmp/");
  await user.press("Rename");
  await user.reads("dialog", "will delete this file at once");
});

test("a link comes with a read-only key, and ends when that is revoked", async (t) => {
  await cluster.run("key", "create", "mighty", "--admin=*");
  await cluster.put("shared/ä b+c", "for a while");
  const user = await visit(t, "files?folder=shared/");
  await user.link("ä b+c").click();
  await user.press("Share");
  await user.page.getByLabel("Valid for").selectOption("A day");
  assert.equal(await user.page.getByLabel("Public URL").count(), 0);
  await user.press("Make the link");
  const link = await user.field("Link").inputValue();
  assert.match(link, /X-Amz-Expires=86400/);
  assert.equal(await (await fetch(link)).text(), "for a while");
  await user.finish("Close");
  await user.link("Keys").click();
  await user.reads("td", /^read: shared$/);
  await user.finish("Revoke links-shared", "Revoke");
  await until(async () => (await fetch(link)).status === 403);
});

test("a new key shows its secret once, and an endpoint that is no wildcard", async (t) => {
  const user = await visit(t, "files");
  const json = { ...(await cluster.json("overview")), s3: "http://0.0.0.0:9000" };
  await user.page.route(/overview/, (route) => route.fulfill({ json }));
  await user.link("Keys").click();
  await user.press("New key");
  await user.field("Name").fill("app");
  await user.field("Buckets to write, too").fill("one, two");
  await user.press("Create");
  assert.match(await user.field("AWS_SECRET_ACCESS_KEY").inputValue(), /^\S{40}$/);
  assert.equal(await user.field("AWS_ENDPOINT_URL").inputValue(), "http://127.0.0.1:9000");
  await user.finish("Close");
  await user.reads("tr", /app.*write: one, two/);
});
