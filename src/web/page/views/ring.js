// The picture of the cluster: links, the client, servers and messages, from back to front.

/** @import { Frame } from "../protocol.js" */
import { h } from "../dom.js";
import { client } from "./ring-client.js";
import { links } from "./ring-links.js";
import { messages } from "./ring-messages.js";
import { server } from "./ring-server.js";
import { HEIGHT, WIDTH, layOut } from "./geometry.js";

/** @param {Frame} frame */
export function ring(frame) {
  const layout = layOut(frame.servers);
  return h(
    "svg",
    { viewBox: `0 0 ${WIDTH} ${HEIGHT}`, role: "group", "aria-label": "The servers" },
    h("g", {}, links(frame, layout)),
    h(
      "g",
      {},
      frame.servers.map((each) => server(each, frame, layout)),
    ),
    h("g", {}, client(frame, layout)),
    h("g", { "aria-hidden": true }, messages(frame, layout)),
  );
}
