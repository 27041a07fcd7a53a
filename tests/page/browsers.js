// Launches the browsers that the system has.

import assert from "node:assert/strict";
import { existsSync } from "node:fs";
import { delimiter, join } from "node:path";
import { chromium, firefox } from "./tools.js";

/** Firefox is to call nobody. It looks up no names, which stops what has no switch. */
const SILENT = {
  "app.normandy.enabled": false,
  "app.update.disabledForTesting": true,
  "browser.region.network.url": "",
  "browser.safebrowsing.malware.enabled": false,
  "browser.safebrowsing.phishing.enabled": false,
  "datareporting.healthreport.uploadEnabled": false,
  "datareporting.policy.dataSubmissionEnabled": false,
  "datareporting.usage.uploadEnabled": false,
  "dom.push.connection.enabled": false,
  "extensions.systemAddon.update.enabled": false,
  "extensions.update.enabled": false,
  "media.gmp-manager.updateEnabled": false,
  "network.captive-portal-service.enabled": false,
  "network.connectivity-service.enabled": false,
  "network.dns.disabled": true,
  "network.trr.mode": 5,
  "toolkit.telemetry.enabled": false,
  "toolkit.telemetry.unified": false,
};

function find(name, ...aliases) {
  const onPath = process.env.PATH.split(delimiter).flatMap((folder) =>
    [name, ...aliases].map((file) => join(folder, file)),
  );
  const path = process.env[name.toUpperCase()] ?? onPath.find(existsSync);
  assert(path, `there is no ${name} on the PATH: run scripts/need ${name}`);
  return path;
}

export const launch = {
  chromium: () =>
    chromium.launch({
      executablePath: find("chromium"),
      args: ["--disable-gpu", "--disable-quic"],
    }),
  // This channel speaks WebDriver BiDi, and so needs no patched Firefox. Playwright 1.66 sends
  // `emulation.setMediaFeaturesOverride`, which Firefox 153 refuses: check that before an upgrade.
  firefox: () =>
    firefox.launch({
      channel: "moz-firefox",
      executablePath: find("firefox", "firefox-esr"),
      firefoxUserPrefs: { ...SILENT, "ui.prefersReducedMotion": 0 },
    }),
};
