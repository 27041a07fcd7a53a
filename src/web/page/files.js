// Keeps the files that are shown those of the chosen server, at the present moment.

import { ask } from "./session.js";
import { changed, onChange, state } from "./state.js";

export function followFiles() {
  let known = "";
  let asking = false;
  onChange(async () => {
    const { frame, tab, filesOf } = state;
    if (tab !== "files" || !frame || asking) return;
    const server = frame.servers.find(({ id }) => id === filesOf) ?? frame.servers[0];
    if (!server) return;
    // While time only runs forwards, files change only as entries are applied.
    const run = state.playing || frame.fingerprint;
    const mark = [server.id, server.condition, server.log.applied, run].join();
    if (mark === known && state.files !== null) return;
    [known, asking] = [mark, true];
    if (server.id !== filesOf) changed({ filesOf: server.id });
    const { files, error } = await ask({ op: "files", server: server.id });
    asking = false;
    changed({ files: files ?? error ?? "" });
  });
}
