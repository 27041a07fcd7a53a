// Takes the picture of the README from the single file:
// `scripts/page && npm --prefix src/web run picture`.

import { join } from "node:path";
import { readFileSync } from "node:fs";
import { ENGINES, ROOT, stop, visitRun } from "./support.js";

/** Two servers lead, and the new one sends an entry. */
const MOMENT = 1371;

const closing = [];
try {
  const demo = readFileSync(join(ROOT, "examples/demo.jangada"), "utf8");
  const looks = { viewport: { width: 1280, height: 780 }, reducedMotion: "no-preference" };
  const user = await visitRun(
    { after: (close) => closing.push(close) },
    ENGINES.at(-1),
    demo,
    MOMENT,
    looks,
  );
  await user.page.screenshot({ path: join(ROOT, "docs/page.png"), animations: "disabled" });
} finally {
  for (const close of closing) await close();
  await stop();
}
