// The page on a cluster of processes, and on the black boxes that it leaves.

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { once } from "node:events";
import { createServer } from "node:net";
import { join } from "node:path";
import { test } from "node:test";
import { ENGINES, PROGRAM, folder, serve, start, visit } from "./support.js";

const IDS = [1, 2, 3];
const CLUSTER = "6f1c2a34-5b7d-4e89-a012-3456789abcde";

async function freeAddresses(count) {
  const servers = Array.from({ length: count }, () => createServer().listen(0, "127.0.0.1"));
  await Promise.all(servers.map((server) => once(server, "listening")));
  const addresses = servers.map((server) => `127.0.0.1:${server.address().port}`);
  await Promise.all(servers.map((server) => once(server.close(), "close")));
  return addresses;
}

async function startCluster() {
  const addresses = await freeAddresses(2 * IDS.length);
  const peers = ["--peers", IDS.map((id) => `${id}=${addresses[id - 1]}`).join()];
  return IDS.map((id) => {
    const [data, http] = [join(folder(), `d${id}`), addresses[IDS.length + id - 1]];
    const own = ["--id", `${id}`, "--data", data, "--cluster", CLUSTER, "--log", "off"];
    execFileSync(PROGRAM, ["init", ...own, "--voters", IDS.join()]);
    const listening = ["--listen", addresses[id - 1], "--http", http, "--insecure"];
    return { data, url: `http://${http}`, process: start("serve", ...own, ...listening, ...peers) };
  });
}

test(
  "a real cluster is shown live, and afterwards from its black boxes",
  { skip: !ENGINES.includes("native") },
  async (t) => {
    const servers = await startCluster();
    const urls = servers.map(({ url }) => url).join();
    execFileSync(PROGRAM, ["put", "-", "poem.txt", "--endpoints", urls], {
      input: "sea and sail",
      stdio: "pipe",
    });

    const live = await visit(t, await serve("--connect", urls));
    await live.sees("\\d", "leader");
    assert.equal(await live.count(".lags tr"), 1 + IDS.length);
    await live.tab("Files");
    await live.reads(".file", /poem\.txt.*sea and sail/);
    await live.press(/^S3,/);
    assert.equal(await live.button(/Crash|Pause|Share|Play/).count(), 0);
    await live.key("Escape");
    servers[2].process.kill("SIGTERM");
    await live.sees(3, "unreachable");
    await live.sees("[12]", "leader");

    for (const { process } of servers.slice(0, 2)) {
      process.kill("SIGTERM");
      await once(process, "exit");
    }
    const past = await visit(t, await serve(...servers.map(({ data }) => data)));
    await past.reads(".subject", "Black box");
    while ((await past.count("#ring .leader")) === 0) {
      const { now } = await past.moment();
      await past.press("On to the next event");
      assert((await past.moment()).now > now, "the recording has an election");
    }
    await past.page.getByRole("slider").press("End");
    await past.sees(3, "stopped");
    assert((await past.count(".logs td .entry:not(.missing)")) >= 2 * IDS.length);
    assert.equal(await past.button(/Crash|Recover|Share/).count(), 0);
  },
);
