// Takes the picture of the README from the single file: `scripts/page && npm run picture`.

import { join } from "node:path";
import { readFileSync } from "node:fs";
import { ENGINES, ROOT, stop, visitRun } from "./support.js";

const closing = [];
try {
  const demo = readFileSync(join(ROOT, "examples/demo.jangada"), "utf8");
  const looks = { viewport: { width: 1280, height: 760 }, reducedMotion: "no-preference" };
  const user = await visitRun(
    { after: (close) => closing.push(close) },
    ENGINES.at(-1),
    demo.split("\nheal\n")[0],
    0,
    looks,
  );
  await user.page.getByRole("slider").press("End");
  await user.idle();
  await user.type("rewind 92ms");
  await user.page.locator("#line").blur();
  await user.page.screenshot({ path: join(ROOT, "docs/page.png") });
} finally {
  for (const close of closing) await close();
  await stop();
}
