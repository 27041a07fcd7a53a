// These tests watch locks and servers, and what the page says when the cluster cannot serve it.

import { test } from "node:test";
import { Cluster } from "../cluster.js";
import { cluster, visit } from "./support.js";

test("a lock appears with its holder", async (t) => {
  const user = await visit(t, "locks");
  await user.reads("main", "Nobody holds a lock.");
  const { token } = await cluster.json("locks/nightly?ttl=1h", { method: "PUT", body: "<b>ada" });
  await user.reads("tr", `nightly<b>ada3600 s${token}`);
});

test("the servers show their free space, and the lag of one that is down", async (t) => {
  const three = new Cluster();
  t.after(() => three.stop());
  await three.start(3);
  const user = await visit(t, "servers", { url: await three.browse() });
  await user.reads("tr", /follower0 entries[\d.]+\s.iB/);
  await three.servers[2].kill();
  await three.run("bucket", "create", "missed");
  await user.reads("tr", /S3unreachable[1-9]\d* entr/);

  const status = await three.json("cluster");
  status.members[2].progress = { match_index: 0, alive: false, snapshot: true };
  status.last_log_index = 777;
  await user.page.route(/\/servers$/, (route) => route.fulfill({ json: [{ status }] }));
  await user.reads("tr", "S3unreachable777 entries");
});

test("the page says that the cluster is unreachable, and follows it again afterwards", async (t) => {
  const user = await visit(t, "files?folder=back/");
  await user.page.evaluate(() => {
    const wait = setTimeout;
    window.setTimeout = (call, ms) => wait(call, ms / 10);
  });
  await cluster.servers[0].kill();
  await user.reads("#trouble", /The cluster (does not answer|cannot be reached)/);
  cluster.servers[0].start();
  await cluster.ready();
  await user.page.locator("#trouble").waitFor({ state: "hidden" });
  await cluster.put("back/again");
  await user.lists("again");
});

test("the page says that the cluster is too old", async (t) => {
  const user = await visit(t, "files");
  const json = { code: "needs_upgrade", detail: "run `jangada upgrade --raise`" };
  await user.page.route(/v1\/locks/, (route) => route.fulfill({ status: 409, json }));
  await user.link("Locks").click();
  await user.reads("#trouble", "too old: run jangada upgrade --raise.");
  Object.assign(json, { code: "refused", detail: "http://a.test refuses" });
  await user.reads("#trouble", /^http:/);
});
