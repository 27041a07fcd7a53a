// These dialogs create and delete buckets.

import { call, encode, hasCode } from "../api.js";
import { bucketOf } from "../rules.js";
import { sentence } from "../widgets.js";
import { ask } from "./dialog.js";
import { field } from "./fields.js";
import { putMarker } from "./files.js";

export function createBucket() {
  let name = "";
  ask({
    title: "New bucket",
    body: [field("Name", name, (text) => (name = text), { required: true })],
    action: "Create",
    run: () => {
      if (bucketOf(`${name}/`) === name) return putMarker(name);
      throw new Error("The name of a bucket has 3 to 63 small letters, digits, `-` and `.`.");
    },
  });
}

/** @param {string} name */
export function deleteBucket(name) {
  ask({
    title: `Delete the bucket ${name}?`,
    body: [sentence("Its settings and its unfinished uploads are deleted with it.")],
    action: "Delete",
    isDangerous: true,
    run: () =>
      call("DELETE", `v1/buckets/${encode(name)}`).catch((error) => {
        if (!hasCode(error, "refused")) throw error;
        throw new Error(
          "The bucket still has files or empty folders. Delete them under Files first.",
        );
      }),
  });
}
