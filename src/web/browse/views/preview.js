// Shows one file: its picture or the beginning of its text, its attributes, and what can be done.

/** @import { Child } from "../../page/dom.js" */
/** @import { Settings, Stat } from "../protocol.js" */
import { h } from "../../page/dom.js";
import { explain, parameters, request, stat, versionOf } from "../api.js";
import { copyable } from "../dialogs/fields.js";
import { editTags, remove, rename } from "../dialogs/files.js";
import { share } from "../dialogs/link.js";
import { publicUrl } from "../endpoint.js";
import { amend } from "../place.js";
import { bucketOf, expiryOf, isPublic, tagsOf } from "../rules.js";
import { may, refresh, state } from "../state.js";
import { count, pairs, size, visible, when } from "../text.js";
import { button, facts, iconButton, sentence, stored } from "../widgets.js";

const MAX_TEXT = 64 << 10;
const MAX_PICTURE = 32 << 20;
/** The subtypes that `jangada browse` serves as pictures. */
const PICTURES = ["avif", "bmp", "gif", "jpeg", "png", "svg+xml", "webp"];

/** @type {{ version: string, content: Child } | undefined} */
let last;

/**
 * @param {string} name
 * @param {Settings | undefined} settings
 * @param {AbortSignal} signal
 */
export async function loadPreview(name, settings, signal) {
  const file = await stat(name, signal);
  const content =
    file && (await cachedContent(file, signal).catch((error) => sentence(explain(error))));
  return h(
    "section.card.stack",
    { id: "preview", key: name, "data-name": name, tabindex: -1, "aria-label": "Preview" },
    h(
      "div.heading",
      {},
      h("h2", {}, stored(name.split("/").pop() || name)),
      iconButton("close", "Close the preview", () => amend({ file: "" })),
    ),
    file ? details(file, content, settings) : note("No file has this name any more."),
  );
}

/**
 * @param {Stat} file
 * @param {Child} content
 * @param {Settings} [settings]
 */
function details(file, content, settings) {
  const { name } = file;
  const headers = { ...file.s3_headers };
  delete headers["x-amz-tagging"];
  const tags = tagsOf(file);
  const expiry = expiryOf(file, settings);
  const isAtS3 = state.overview?.s3 && bucketOf(name);
  return [
    h(
      "div.row",
      {},
      h(
        "a.button",
        { href: `../content${parameters({ name })}`, download: true },

        "Download",
      ),
      isAtS3 && may("admin") && button("Share", () => share(name)),
      may("write") && [
        button("Tags", () => editTags(name, tags)),
        iconButton("rename", "Rename", () => rename({ name, file })),
        iconButton("delete", "Delete", () => remove([{ name, file }])),
      ],
    ),
    content,
    isAtS3 && isPublic(file, settings) && copyable("Public URL", publicUrl(name)),
    facts({
      Name: name,
      Size: count(file.size, "byte"),
      Modified: when(file.modified),
      Expires: expiry < Infinity ? when(expiry) : "",
      Type: file.content_type,
      Mode: file.mode,
      Tags: pairs(tags),
      Metadata: pairs(file.metadata),
      Headers: pairs(headers),
      Version: versionOf(file),
      BLAKE3: file.hash,
    }),
  ];
}

/**
 * @param {Stat} file
 * @param {AbortSignal} signal
 */
async function cachedContent(file, signal) {
  const version = versionOf(file);
  if (last?.version !== version) last = { version, content: await contentOf(file, signal) };
  return last.content;
}

/**
 * @param {Stat} file
 * @param {AbortSignal} signal
 */
async function contentOf(file, signal) {
  const { name } = file;
  if (file.size === 0) return note("This file is empty.");
  const ending = name.toLowerCase().replace(/jpg$/, "jpeg").replace(/svg$/, "svg+xml");
  const picture =
    PICTURES.find((it) => file.content_type === `image/${it}`) ??
    PICTURES.find((it) => ending.endsWith(`.${it}`));
  if (picture && file.size > MAX_PICTURE) return note("This picture is too large for a preview.");
  if (picture) {
    // With the version in the address, the browser loads a picture again that was replaced.
    const src = `../content${parameters({ name, picture, version: versionOf(file) })}`;
    const onerror = () => {
      if (last?.version !== versionOf(file)) return;
      last.content = note("This picture cannot be shown. Try to download it.");
      refresh();
    };
    return h("img", { src, onerror, alt: visible(name) });
  }
  const first = Math.min(file.size, MAX_TEXT);
  const text = await (await request("GET", "content", { query: { name, first }, signal })).text();
  if (text.includes("\0")) return note("This file is neither text nor a picture.");
  return [
    h("pre.scrolls", { tabindex: 0 }, visible(text)),
    first < file.size &&
      h("small", {}, `These are the first ${size(first)} of ${size(file.size)}.`),
  ];
}

/** @param {string} text */
function note(text) {
  return h("p.empty", {}, text);
}
