// Says what the settings of a bucket mean.

/** @import { ExpiryRule, Settings, Stat } from "./protocol.js" */
import { count, pairs, size } from "./text.js";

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
  return !!settings?.public_read.some((prefix) => name.startsWith(prefix, name.indexOf("/") + 1));
}

/** @param {string} prefix */
function files(prefix) {
  return prefix ? `files that begin with “${prefix}”` : "all files";
}

/**
 * Returns a sentence for each thing that needs no signature.
 * @param {Settings} settings
 */
export function describePublic({ public_read, public_list, public_acls, has_public_acl }) {
  const listed = public_acls && has_public_acl ? [""] : public_list;
  return [
    ...public_read.map((prefix) => `Everybody may read ${files(prefix)}.`),
    ...listed.map((prefix) => `Everybody may list ${files(prefix)}.`),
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
