// This dialog makes a link to a file that expires, and an access key for it if there is none.

/** @import { AccessKey } from "../protocol.js" */
import { h } from "../../page/dom.js";
import { call, explain, get } from "../api.js";
import { chooseS3Endpoint, s3Endpoint } from "../endpoint.js";
import { bucketOf } from "../rules.js";
import { when } from "../text.js";
import { sentence } from "../widgets.js";
import { ask } from "./dialog.js";
import { choice, copyable, field } from "./fields.js";

const HOUR = 3600;

/** @param {string} name */
export function share(name) {
  get("v1/keys").then(
    ({ keys }) => askForLink(name, keys),
    (error) => ask({ title: "No link can be made", body: [sentence(explain(error))] }),
  );
}

/**
 * @param {string} name
 * @param {AccessKey[]} keys
 */
async function askForLink(name, keys) {
  const bucket = bucketOf(name);
  const stem = `links-${bucket}`.slice(0, 58);
  let newName = stem;
  for (let n = 2; keys.some((key) => key.name === newName); n++) newName = `${stem}-${n}`;
  const rights = (/** @type {AccessKey} */ key) => [...key.read, ...key.write, ...key.admin];
  const able = keys
    .filter((key) => rights(key).some((it) => it === "*" || it === bucket))
    .sort((a, b) => Number(b.name === stem) - Number(a.name === stem));
  // A link can be ended only by revoking its key, so the default is a key that can do nothing else.
  const narrow = able.filter((key) => rights(key).length === 1 && key.read[0] === bucket);
  /** @type {[string, string][]} */
  const signers = [
    ...narrow,
    { id: "", name: `A new read-only key, ${newName}` },
    ...able.filter((key) => !narrow.includes(key)),
  ].map((key) => [key.id, key.name]);

  const json = { name, key: signers[0]?.[0], seconds: HOUR, endpoint: s3Endpoint() };
  let link = { url: "", expires: 0 };
  const isMade = await ask({
    title: `Share ${name}`,
    body: [
      choice(
        "Valid for",
        [
          [HOUR, "An hour"],
          [24 * HOUR, "A day"],
          [7 * 24 * HOUR, "A week"],
        ],
        (value) => (json.seconds = Number(value)),
      ),
      choice("Signed with", signers, (id) => (json.key = id)),
      field(
        "S3 endpoint, as the reader reaches it",
        json.endpoint,
        (text) => (json.endpoint = text.replace(/\/+$/, "")),
        { type: "url", required: true },
      ),
      h("small", {}, "Revoking the key ends all its links early."),
    ],
    action: "Make the link",
    run: async () => {
      json.key ||= (await call("POST", "v1/keys", { json: { name: newName, read: [bucket] } })).id;
      link = await call("POST", "v1/links", { json });
      chooseS3Endpoint(json.endpoint);
    },
  });
  if (!isMade) return;
  const note = sentence(`Whoever has it can read the file until ${when(link.expires)}.`);
  ask({ title: `A link to ${name}`, body: [copyable("Link", link.url), note] });
}
