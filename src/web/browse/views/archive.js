// The tab Archive lists the points that are kept, and shows the files of one.

import { h } from "../../page/dom.js";
import { get, parameters } from "../api.js";
import { restore } from "../dialogs/restore.js";
import { amend, href } from "../place.js";
import { may } from "../state.js";
import { count, size, visible, when } from "../text.js";
import { button, heading, icon, sentence, stored, table } from "../widgets.js";
import { path } from "./files.js";
import { PAGE, pager } from "./pager.js";

/** @typedef {{ id: string, time_ms: number, files: number, bytes: number }} Point */
/** @typedef {{ name: string, size: number, modified: string | null, mode: string | null }} Entry */

const TIME = new Intl.DateTimeFormat(undefined, { dateStyle: "medium", timeStyle: "medium" });
/** The metadata `mode` of a stored symbolic link. */
const LINK_MODE = String(0o120777);

/** Rounds up, as `jangada archive list` does, so that the time selects its point. */
const timeOf = (ms = 0) => TIME.format(Math.ceil(ms / 1000) * 1000);

/** @type {import("./tabs.js").Load} */
export async function loadArchive(place, signal) {
  /** @type {Point[] | undefined} */
  const points = await get("archive/points", {}, signal);
  if (!points) {
    const how =
      "Start `jangada browse` with `JANGADA_ARCHIVE` and `JANGADA_ARCHIVE_KEY`, which `jangada cluster env` prints for a cluster with an archive.";
    return () => [
      heading("Archive", "An archive keeps past states in an object store."),
      h("div.card.empty", {}, sentence(how)),
    ];
  }
  if (!place.point) return () => pointList(place, points);

  const { tab, point, folder, after } = place;
  /** @type {{ entries: Entry[], next?: string, loss: string | null }} */
  const { entries, next, loss } = await get(
    "archive/files",
    { point, name: folder, after },
    signal,
  );
  const kept = points.find(({ id }) => id === point);
  const time = kept ? timeOf(kept.time_ms) : point;
  const restorer = (name = "", label = "") =>
    may("write") &&
    button(label || "Restore", () => restore(point, time, name), {
      "aria-label": label || visible(`Restore ${name}`),
    });
  const rows = entries.map(({ name, size: bytes, modified, mode }) => {
    const isFolder = name.endsWith("/");
    const link = isFolder
      ? { href: href({ tab, point, folder: name }) }
      : { href: `../archive/content${parameters({ point, name })}`, download: "" };
    const label = [icon(isFolder ? "folder" : "file"), " ", stored(name.slice(folder.length))];
    return {
      key: name,
      cells: [
        h("a.entry", link, label),
        mode === LINK_MODE ? "symbolic link" : size(bytes),
        modified && when(modified),
        restorer(name),
      ],
    };
  });
  return () => [
    h(
      "div.heading",
      { key: `${point} ${folder}` },
      h(
        "div",
        {},
        path(folder, { tab, point }),
        h("p.quiet", {}, `These are the files of ${time}, in the point ${point}.`),
      ),
      entries.length > 0 && restorer(folder, folder ? "Restore this folder" : "Restore all files"),
    ),
    loss && h("div.violated", {}, sentence(loss)),
    table(["Name", "Size", "Modified", ""], rows, "There were no files here."),
    pager(place, next),
  ];
}

/**
 * @param {import("../place.js").Place} place
 * @param {Point[]} points
 */
function pointList(place, points) {
  const until = Number(place.after) || Date.parse(place.search) || Infinity;
  const earlier = points
    .filter((it) => it.time_ms <= until)
    .sort((one, other) => other.time_ms - one.time_ms);
  const rows = earlier.slice(0, PAGE).map(({ id, time_ms, files, bytes }) => ({
    key: id,
    cells: [
      h("a.point", { href: href({ tab: place.tab, point: id }) }, timeOf(time_ms)),
      count(files, "file"),
      size(bytes),
      h("code", {}, id),
    ],
  }));
  const input = h("input", {
    type: "datetime-local",
    value: place.search,
    onchange: ({ target }) => amend({ search: target.value, after: "" }),
  });
  return [
    heading(
      "Archive",
      "Each point has all files of its time. The latest comes first.",
      h("label.field", {}, h("span.label", {}, "Up to"), input),
    ),
    table(["Time", "Files", "Size", "Point"], rows, "There is no point up to that time."),
    pager(place, earlier[PAGE]?.time_ms),
  ];
}
