// This view composes the picture of the cluster: islands, links, servers, the client and messages,
// from back to front.

/** @import { Frame } from "../protocol.js" */
import { classes, h } from "../dom.js";
import { islandsOf } from "./islands.js";
import { Room, TYPE } from "./labels.js";
import { calling, client } from "./ring-client.js";
import { sea } from "./ring-islands.js";
import { links } from "./ring-links.js";
import { messages } from "./ring-messages.js";
import { servers } from "./ring-server.js";
import { layOut } from "./seating.js";

/**
 * @param {Frame} frame
 * @param {Element} box which the picture fills; no label is smaller than its font
 */
export function ring(frame, box) {
  const { width, height } = box.getBoundingClientRect();
  const count = frame.servers.length;
  if (count === 0 || width === 0 || height === 0) return null;
  const ample = count === 1 ? 300 : 350 + 28 * count;
  const least = parseFloat(getComputedStyle(box).fontSize) / TYPE;
  const zoom = Math.max(least, Math.min(width / 1.12, height) / ample);
  const layout = layOut(islandsOf(frame), { width: width / zoom, height: height / zoom });
  // What matters most gets its room first.
  const room = new Room(layout);
  const [caller, seated, wires, post] = [client, servers, links, messages].map((view) =>
    view(frame, layout, room),
  );
  return h(
    "svg",
    {
      class: classes({ parted: layout.islands.length > 1, many: count > 6 }),
      viewBox: `0 0 ${layout.width} ${layout.height}`,
      "font-size": TYPE,
      role: "group",
      "aria-label": "The servers",
    },
    [sea(layout), calling(frame, layout), wires, seated, caller].map((layer) => h("g", {}, layer)),
    h("g", { "aria-hidden": true }, post),
  );
}
