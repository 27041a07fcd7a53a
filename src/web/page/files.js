// This module fetches the stored files again when the moment on screen changes. It asks one server,
// or in a talk all of them.

/** @import { Files, Frame, ServerId } from "./protocol.js" */
import { shownPanel } from "./panel.js";
import { ask } from "./session.js";
import { changed, onChange, state } from "./state.js";

/** @type {{ id: ServerId, files?: Files, error?: string }[]} */
let copies = [];

/** What each server that is shown has answered. */
export function everyCopy() {
  return state.files === null ? [] : copies;
}

export function followFiles() {
  let known = "";
  let asking = false;
  onChange(async () => {
    const { frame } = state;
    if (!frame || asking) return;
    const servers = shown(frame);
    if (!servers[0]) return;
    // While time only runs forwards, files change only as entries are applied.
    const run = state.playing || frame.fingerprint;
    const mark = [
      servers.map(({ id, condition, log }) => [id, condition, log.applied]),
      run,
    ].join();
    if (mark === known && state.files !== null) return;
    [known, asking] = [mark, true];
    changed({ filesOf: servers[0].id });
    copies = await Promise.all(
      servers.map(async ({ id }) => ({ id, ...(await ask({ op: "files", server: id })) })),
    );
    asking = false;
    changed({ files: copies[0]?.files ?? copies[0]?.error ?? "" });
  });
}

/** @param {Frame} frame */
function shown({ servers }) {
  const panel = shownPanel();
  if ((panel ?? state.tab) !== "files") return [];
  const chosen = servers.filter(({ id }) => panel || id === state.filesOf);
  return chosen.length > 0 ? chosen : servers.slice(0, 1);
}
