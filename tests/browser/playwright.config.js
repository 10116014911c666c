import { fileURLToPath } from "node:url";

import { defineConfig } from "@playwright/test";

import { PHONE } from "./support/crawl.js";

const BEFORE_DEMO = ["empty.spec.js", "install-app.spec.js", "journey.spec.js", "maintenance.spec.js", "project-data.spec.js", "upkeep.spec.js", "people.spec.js", "project.spec.js", "reach.spec.js", "standby.spec.js"];
const DEVICES = { desktop: {}, phone: { viewport: PHONE, hasTouch: true, colorScheme: "dark" } };
const DEVICE = process.env.STEAD_BROWSER_DEVICE ?? "desktop";
/** The specs for cluster.sh and for hosts.sh. */
const PROJECTS = {
  // The first test that needs the demo's data seeds the cluster, so these run in order.
  cluster: [
    { name: "empty", testMatch: BEFORE_DEMO, use: { demo: false } },
    { name: "demo", testIgnore: [...BEFORE_DEMO, "owner.spec.js"] },
  ],
  hosts: [{ name: DEVICE, testMatch: "owner.spec.js", use: { demo: false, ...DEVICES[DEVICE] } }],
};

export default defineConfig({
  testDir: "specs",
  outputDir: process.env.STEAD_BROWSER_OUTPUT ?? "../../target/browser",
  // All tests share one agent, and the limits allow for a debug build on a busy machine.
  workers: 1,
  timeout: 180_000,
  expect: { timeout: 45_000 },
  retries: 0,
  forbidOnly: Boolean(process.env.CI),
  reporter: "list",
  use: {
    baseURL: process.env.STEAD_UI_URL ?? process.env.NOMAD_ADDR,
    viewport: { width: 1280, height: 800 },
    locale: "en-GB",
    permissions: ["clipboard-read", "clipboard-write"],
    actionTimeout: 45_000,
    navigationTimeout: 45_000,
    screenshot: "only-on-failure",
    launchOptions: {
      executablePath: fileURLToPath(new URL("support/chromium.py", import.meta.url)),
      args: ["--disable-gpu", "--font-render-hinting=none"],
    },
  },
  projects: PROJECTS[process.env.STEAD_BROWSER_LAB ?? "cluster"],
});
