// The tab Locks lists the locks that are held, and what their holders say about themselves.

import { h } from "../../page/dom.js";
import { get } from "../api.js";
import { heading, stored, table } from "../widgets.js";
import { pager } from "./pager.js";

/** @type {import("./tabs.js").Load} */
export async function loadLocks(place, signal) {
  /** @type {{ locks: import("../protocol.js").Holder[], next: number | null }} */
  const { locks, next } = await get("v1/locks", { after: place.after }, signal);
  const rows = locks.map(({ name, value, token, ttl_ms }) => ({
    key: token,
    cells: [
      h("b", {}, stored(name)),
      stored(value.trim()),
      `${ttl_ms / 1000} s`,
      h("code", {}, token),
    ],
  }));
  return () => [
    heading("Locks", "A lock lasts while its holder renews it. The oldest comes first."),
    table(["Name", "Holder", "Time to live", "Fencing token"], rows, "Nobody holds a lock."),
    pager(place, next),
  ];
}
