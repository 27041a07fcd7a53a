// The tab Keys lists the access keys of S3 clients.

import { h } from "../../page/dom.js";
import { get } from "../api.js";
import { RIGHTS, createKey, revokeKey } from "../dialogs/keys.js";
import { state } from "../state.js";
import { visible, when } from "../text.js";
import { button, heading, icon, stored, table } from "../widgets.js";

/** @type {import("./tabs.js").Load} */
export async function loadKeys(_, signal) {
  /** @type {{ keys: import("../protocol.js").AccessKey[] }} */
  const { keys } = await get("v1/keys", {}, signal);
  const rows = keys.map((key) => {
    const rights = RIGHTS.filter((right) => key[right].length > 0).map(
      (right) => `${right}: ${key[right].join(", ").replace("*", "all buckets")}`,
    );
    const revoke = button("Revoke", () => revokeKey(key), {
      "aria-label": visible(`Revoke ${key.name}`),
    });
    return {
      key: key.id,
      cells: [
        h("b", {}, stored(key.name)),
        h("code", {}, key.id),
        stored(rights.join("\n")),
        when(key.created),
        revoke,
      ],
    };
  });
  const s3 = state.overview?.s3;
  return () => [
    heading(
      "Access keys",
      s3
        ? "S3 clients sign their requests with these."
        : "This server has no S3 port, so it cannot make keys.",
      s3 && button([icon("add"), "New key"], createKey, { class: "primary" }),
    ),
    table(["Name", "ID", "Rights", "Created", ""], rows, "There are no access keys."),
  ];
}
