// This dialog puts a file or a folder of the archive back into the store.

import { request } from "../api.js";
import { showProgress } from "../state.js";
import { count } from "../text.js";
import { sentence } from "../widgets.js";
import { ask } from "./dialog.js";
import { tick } from "./fields.js";

/**
 * @param {string} point
 * @param {string} time the time of the point, in words
 * @param {string} name
 */
export async function restore(point, time, name) {
  let replace = false;
  /** @type {{ done?: number, total?: number, stored?: number, present?: number, error?: string, loss?: string, failed?: { error: string }[] }} */
  let last = {};
  const isDone = await ask({
    title: `Restore ${name || "all files"} as of ${time}?`,
    body: [
      sentence(
        "Newer files stay. Restored files keep their old times, and the present rules of their bucket may publish them. Nothing is restored if a rule would delete them at once.",
      ),
      tick("Replace the files that have changed since", false, (it) => (replace = it)),
      () =>
        last.total != null && sentence(`${last.done} of ${count(last.total, "file")} are done.`),
    ],
    action: "Restore",
    run: async (signal) => {
      const { body } = await request("POST", "archive/restore", {
        query: { point, name, replace },
        signal,
      });
      const reader = body?.pipeThrough(new TextDecoderStream()).getReader();
      for (let rest = "", text; (text = (await reader?.read())?.value);) {
        const lines = (rest + text).split("\n");
        rest = lines.pop() ?? "";
        for (const line of lines) last = JSON.parse(line);
        showProgress();
      }
      const { error = "The restore has broken off. Repeat it to go on.", failed } = last;
      if (!failed) throw new Error(error);
      if (failed[0])
        throw new Error(
          `${count(last.stored ?? 0, "file")} restored, ${failed.length} not: ${failed[0].error.replace("--replace", "ticking the box")}`,
        );
    },
  });
  if (!isDone) return;
  ask({
    title: "Restored",
    body: [
      sentence(`${count(last.stored ?? 0, "file")} restored, ${last.present} already there.`),
      last.loss && sentence(`Of the whole point, ${last.loss}.`),
    ],
  });
}
