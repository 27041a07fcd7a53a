// These dialogs create and revoke access keys.

import { h } from "../../page/dom.js";
import { call, encode } from "../api.js";
import { s3Endpoint } from "../endpoint.js";
import { words } from "../text.js";
import { sentence } from "../widgets.js";
import { ask } from "./dialog.js";
import { copyable, field } from "./fields.js";

export const RIGHTS = /** @type {const} */ (["read", "write", "admin"]);
const LABELS = {
  read: "Buckets to read",
  write: "Buckets to write, too",
  admin: "Buckets to create and delete, too, and whose files it can publish or have expire",
};

export async function createKey() {
  /** @type {Record<string, string | string[]>} */
  const json = {};
  let key = { id: "", secret: "" };
  const isMade = await ask({
    title: "New access key",
    body: [
      field("Name", "", (text) => (json.name = text), { required: true }),
      RIGHTS.map((right) => field(LABELS[right], "", (text) => (json[right] = words(text)))),
      h("small", {}, "Separate buckets by commas. * stands for all buckets, also later ones."),
    ],
    action: "Create",
    run: async () => (key = await call("POST", "v1/keys", { json })),
  });
  if (!isMade) return;
  ask({
    title: `The key ${json.name}`,
    body: [
      sentence("Copy the secret now. It is shown only this once."),
      copyable("AWS_ACCESS_KEY_ID", key.id),
      copyable("AWS_SECRET_ACCESS_KEY", key.secret),
      copyable("AWS_ENDPOINT_URL", s3Endpoint()),
    ],
  });
}

/** @param {import("../protocol.js").AccessKey} key */
export function revokeKey({ id, name }) {
  ask({
    title: `Revoke the key ${name}?`,
    body: [sentence("Its programs and its links stop working. This cannot be undone.")],
    action: "Revoke",
    isDangerous: true,
    run: () => call("DELETE", `v1/keys/${encode(id)}`),
  });
}
