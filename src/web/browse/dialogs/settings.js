// This dialog edits the settings of a bucket. It works on a copy of them, so the parts of a rule that
// have no field are kept, and it sends only the settings that differ.

/** @import { CorsRule, ExpiryRule, Settings } from "../protocol.js" */
import { h } from "../../page/dom.js";
import { call, encode, get } from "../api.js";
import { describeExpiry, describePublic } from "../rules.js";
import { parseOrigin, parsePrefix, parseSize, size, visible, words } from "../text.js";
import { sentence, stored } from "../widgets.js";
import { ask } from "./dialog.js";
import { field, listEditor, tagEditor, tick } from "./fields.js";

/** @type {CorsRule} This is the rule of `jangada bucket set --cors`. */
const USUAL_CORS = {
  origins: [],
  methods: ["GET", "HEAD", "PUT", "POST", "DELETE"],
  headers: ["*"],
  expose_headers: ["ETag"],
  max_age: 3600,
};
const PREFIX = { placeholder: "all files" };
const DAYS = { type: "number", min: 1, placeholder: "never" };

/**
 * @param {string} name
 * @param {Settings} old
 */
export function editSettings(name, old) {
  const draft = structuredClone(old);
  const read = prefixEditor("readable prefix", "Everybody may read", old.public_read);
  const list = prefixEditor("listable prefix", "Everybody may list", old.public_list);
  const tags = tagEditor(old.tags);
  let quota = String(old.quota);
  ask({
    title: `Settings of ${name}`,
    body: [
      field("Quota", old.quota ? size(old.quota) : "", (text) => (quota = text), {
        placeholder: "none, or a size such as 50 GiB",
      }),
      h("h3", {}, "Public access"),
      read.view,
      list.view,
      tick(
        "Everybody may read files with the ACL public-read",
        old.public_acls,
        (isOn) => (draft.public_acls = isOn),
      ),
      h("h3", {}, "Pages of other origins"),
      listEditor("CORS rule", draft.cors, USUAL_CORS, corsFields),
      h("h3", {}, "Expiry"),
      listEditor("expiry rule", draft.expiry, { prefix: "", days: 30 }, expiryFields, (rule) =>
        visible(describeExpiry(rule)),
      ),
      h("h3", {}, "Tags"),
      tags.view,
    ],
    action: "Save",
    run: () =>
      save(name, old, {
        ...draft,
        public_read: read.result(),
        public_list: list.result(),
        tags: tags.result(),
        quota: parseSize(quota),
      }),
  });
}

/**
 * @param {string} noun
 * @param {string} label
 * @param {string[]} prefixes
 */
function prefixEditor(noun, label, prefixes) {
  const items = prefixes.map((prefix) => ({ prefix }));
  const view = listEditor(noun, items, { prefix: "" }, (item) =>
    field(label, item.prefix, (text) => (item.prefix = parsePrefix(text)), PREFIX),
  );
  return { view, result: () => items.map(({ prefix }) => prefix) };
}

/** @param {CorsRule} rule */
function corsFields(rule) {
  const old = rule.origins;
  const parse = (/** @type {string} */ word) => (old.includes(word) ? word : parseOrigin(word));
  return [
    field("Origins", rule.origins.join(", "), (text) => (rule.origins = words(text).map(parse)), {
      required: true,
      placeholder: "https://app.example.org",
    }),
    field("Methods", rule.methods.join(", "), (text) => (rule.methods = words(text.toUpperCase()))),
  ];
}

/** @param {ExpiryRule} rule */
function expiryFields(rule) {
  return [
    field("Prefix", rule.prefix, (text) => (rule.prefix = parsePrefix(text)), PREFIX),
    rule.date == null &&
      field("Days for files", rule.days, (text) => (rule.days = Number(text) || null), DAYS),
    field(
      "Days for uploads",
      rule.upload_days,
      (text) => (rule.upload_days = Number(text) || null),
      DAYS,
    ),
    tick("On", !rule.disabled, (isOn) => (rule.disabled = !isOn)),
  ];
}

/**
 * Returns false if the user draws back.
 * @param {string} name
 * @param {Settings} old
 * @param {Settings} wanted
 */
async function save(name, old, wanted) {
  const keys = /** @type {(keyof Settings)[]} */ (Object.keys(old));
  const changedIn = (/** @type {Settings} */ other) =>
    keys.filter((key) => JSON.stringify(other[key]) !== JSON.stringify(old[key]));
  const changed = changedIn(wanted);
  if (changed.length === 0) return true;
  if (!(await confirmRisks(name, old, wanted))) return false;
  const path = `v1/buckets/${encode(name)}`;
  if (changedIn((await get(path)).settings).some((key) => changed.includes(key))) {
    throw new Error("Somebody has changed these settings meanwhile. Cancel, and open them again.");
  }
  await call("POST", path, { json: Object.fromEntries(changed.map((key) => [key, wanted[key]])) });
  return true;
}

/**
 * Asks before anything becomes public or begins to expire.
 * @param {string} name
 * @param {Settings} old
 * @param {Settings} wanted
 */
async function confirmRisks(name, old, wanted) {
  const added = (/** @type {(settings: Settings) => string[]} */ describe) =>
    describe(wanted).filter((text) => text && !describe(old).includes(text));
  const expiring = added(({ expiry }) => expiry.filter((it) => !it.disabled).map(describeExpiry));
  const risks = [...added(describePublic), ...expiring];
  if (risks.length === 0) return true;
  return ask({
    title: `Apply this to ${name}?`,
    body: [
      risks.map((risk) => h("b", {}, stored(risk))),
      expiring.length > 0 &&
        sentence("Files that are already older will be deleted, too. That cannot be undone."),
    ],
    action: "Apply",
    isDangerous: true,
  });
}
