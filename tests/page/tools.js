// Loads the test tools, which `src/web/package.json` installs beside the pages.

import { createRequire } from "node:module";

const require = createRequire(new URL("../../src/web/", import.meta.url));

export const axe = require("axe-core");
export const { chromium, firefox } = require("playwright-core");
