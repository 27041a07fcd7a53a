// Says what the settings of a bucket mean.

/** @import { ExpiryRule, Settings, Stat } from "./protocol.js" */
import { count, pairs, size } from "./text.js";

const DAY = 24 * 60 * 60;

/**
 * Returns the bucket of a file or a folder, or nothing if S3 cannot reach it.
 * @param {string} name
 */
export function bucketOf(name) {
  return /^([a-z0-9.-]{3,63})\//.exec(name)?.[1];
}

/**
 * @param {Stat} file
 * @param {Settings} [settings]
 */
export function isPublic({ name, s3_headers }, settings) {
  if (settings?.public_acls && s3_headers?.["x-amz-acl"] === "public-read") return true;
  return !!settings?.public_read.some((prefix) => keyOf(name).startsWith(prefix));
}

/** @param {Settings} settings */
function listed({ public_list, public_acls, has_public_acl }) {
  return public_acls && has_public_acl ? [""] : public_list;
}

/** @param {string} name */
function keyOf(name) {
  return name.slice(name.indexOf("/") + 1);
}

/** @param {Stat} file */
export function tagsOf(file) {
  return Object.fromEntries(new URLSearchParams(file.s3_headers?.["x-amz-tagging"]));
}

/**
 * Returns when a file expires, in seconds of Unix time, or `Infinity`. This follows
 * src/files/protocol/expiry.rs.
 * @param {Stat} file
 * @param {Settings} [settings]
 */
export function expiryOf(file, settings) {
  const [key, tags] = [keyOf(file.name), tagsOf(file)];
  if (!settings || !key || file.ttl_ms) return Infinity;
  const day = Math.floor(Date.parse(file.modified ?? "") / 1000 / DAY);
  const times = settings.expiry
    .filter(
      (rule) =>
        !rule.disabled &&
        key.startsWith(rule.prefix) &&
        file.size > (rule.larger_than ?? -1) &&
        file.size < (rule.smaller_than ?? Infinity) &&
        Object.entries(rule.tags ?? {}).every(([tag, value]) => tags[tag] === value),
    )
    .map(({ date, days }) => date ?? (day + (days ?? Infinity) + 1) * DAY);
  return Math.min(...times.filter(Number.isFinite));
}

/**
 * Returns a sentence for each rule of public access or expiry that reaches into a folder.
 * @param {string} folder
 * @param {Settings} settings
 */
export function describeFolder(folder, settings) {
  const key = keyOf(folder);
  const reaches = (/** @type {string} */ prefix) =>
    key.startsWith(prefix) || prefix.startsWith(key);
  return [
    ...describePublic({
      ...settings,
      public_read: settings.public_read.filter(reaches),
      public_list: settings.public_list.filter(reaches),
    }),
    ...settings.expiry.filter((rule) => !rule.disabled && reaches(rule.prefix)).map(describeExpiry),
  ];
}

/** @param {string} prefix */
function files(prefix) {
  return prefix ? `files that begin with “${prefix}”` : "all files";
}

/**
 * Returns a sentence for each thing that needs no signature.
 * @param {Settings} settings
 */
export function describePublic(settings) {
  const { public_read, public_acls } = settings;
  return [
    ...public_read.map((prefix) => `Everybody may read ${files(prefix)}.`),
    ...listed(settings).map((prefix) => `Everybody may list ${files(prefix)}.`),
    ...(public_acls ? ["Everybody may read files with the ACL public-read."] : []),
  ];
}

/** @param {ExpiryRule} rule */
export function describeExpiry(rule) {
  const { larger_than, smaller_than, days, date, upload_days } = rule;
  const selected = [
    files(rule.prefix),
    ...pairs(rule.tags).map((tag) => `tagged ${tag}`),
    larger_than != null && `above ${size(larger_than)}`,
    smaller_than != null && `below ${size(smaller_than)}`,
  ]
    .filter(Boolean)
    .join(", ");
  return [
    rule.disabled && "Switched off:",
    days && `Deletes ${selected} after ${count(days, "day")}.`,
    date != null && `Deletes ${selected} from ${new Date(date * 1000).toJSON()?.slice(0, 10)} on.`,
    upload_days && `Aborts uploads of ${selected} after ${count(upload_days, "day")}.`,
  ]
    .filter(Boolean)
    .join(" ");
}
