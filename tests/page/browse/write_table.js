// Crosses the page's ways to write with the kinds of tokens and of bucket rules, as
// tests/daemon/write_table.rs does for the commands.

import assert from "node:assert/strict";
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { test } from "node:test";
import { folder } from "../support.js";
import { cluster, visit } from "./support.js";

/** The settings of each bucket, and what the page says of its folder `in/to/` and of a rename to it. */
const RULES = {
  "table-read": [{ public_read: ["in/to/"] }, "Everybody may read", "able to read"],
  "table-list": [{ public_list: ["in/to/"] }, "Everybody may list", "able to list"],
  "table-expiry": [{ expiry: [{ prefix: "in/to/", days: 30 }] }, "after 30 days", "will delete"],
};

/** The scope of each kind of token, within a bucket. */
const SCOPES = { whole: undefined, bucket: "", folder: "in/" };

for (const [kind, scope] of Object.entries(SCOPES)) {
  test(`a token of the kind ${kind} is told of the rules before it writes`, async (t) => {
    const prefixes = Object.keys(RULES).map((bucket) => `--prefix=${bucket}/${scope}`);
    const flags = scope === undefined ? [] : prefixes;
    const token = await cluster.run("token", "create", `table-${kind}`, "read,write", ...flags);
    const url = await cluster.browse({ JANGADA_TOKEN: token });
    const local = join(folder(), `uploaded-${kind}`);
    writeFileSync(local, "x");

    for (const [bucket, [settings, ofFolder, ofRename]] of Object.entries(RULES)) {
      await cluster.put(`${bucket}/in/${kind}`);
      await cluster.fetch(`buckets/${bucket}`, { method: "POST", body: JSON.stringify(settings) });

      let user = await visit(t, `files?folder=${bucket}/in/`, { url });
      await user.press(`Rename ${kind}`);
      await user.field("New name").fill(`${bucket}/in/to/${kind}`);
      await user.press("Rename");
      await user.reads("dialog", ofRename);
      await user.finish("Rename anyway");

      user = await visit(t, `files?folder=${bucket}/in/to/`, { url });
      await user.reads("#rules", ofFolder);
      await user.upload(local);
      await user.link(`uploaded-${kind}`).waitFor();
      assert(await user.link(kind).isVisible());
    }
  });
}
