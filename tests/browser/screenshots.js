// Regenerates the screenshots in docs/images from a seeded demo cluster, and shrinks them with pngquant.
//
//   bash cluster.sh exec DIR node screenshots.js [NAME…]
//
// The graphs need some history, so let the cluster run for an hour first. demo/problems.sh selects
// what the overview reports.

import { execFileSync } from "node:child_process";
import { mkdirSync, writeFileSync } from "node:fs";

import { chromium } from "@playwright/test";

import { logIn } from "./fixtures.js";
import config from "./playwright.config.js";
import { api, secretOf } from "./support/cluster.js";
import { open } from "./support/crawl.js";

const OUTPUT = new URL("../../docs/images/", import.meta.url);
const DESKTOP = { viewport: { width: 1280, height: 800 }, deviceScaleFactor: 1.5 };
const PHONE = { viewport: { width: 390, height: 780 }, deviceScaleFactor: 2, hasTouch: true };

const alloc = (await api("/v1/job/postgres/allocations")).find((it) => it.ClientStatus === "running");

async function plan(page) {
  const editor = page.getByRole("textbox", { name: "Job specification" });
  await editor.fill((await editor.inputValue()).replace(/(count += )2/, (_, start) => `${start}3`).replace("2.4.0", "2.5.0"));
  await page.getByRole("button", { name: "Plan", exact: true }).click();
  await page.locator("#apply").waitFor();
  await editor.evaluate((area) => {
    for (const element of [area, area.parentElement, document.documentElement]) element.scrollTo(0, 0);
  });
}

async function top(page) {
  await page.getByRole("button", { name: "Connect", exact: true }).click();
  await page.keyboard.type("top\n");
  await page.getByText("Load average").waitFor();
}

const SHOTS = {
  overview: { path: "" },
  "overview-dark": { path: "", colorScheme: "dark" },
  job: { path: "jobs/blog@default", viewport: { width: 1440, height: 1220 } },
  plan: { path: "jobs/blog@default/edit", prepare: plan },
  logs: { path: "jobs/uptime@monitoring/logs", colorScheme: "dark" },
  terminal: { path: `allocations/${alloc.ID}/terminal`, colorScheme: "dark", prepare: top },
  phone: { path: "", ...PHONE },
};

const names = process.argv.length > 2 ? process.argv.slice(2) : Object.keys(SHOTS);
const unknown = names.find((name) => !(name in SHOTS));
if (unknown) throw new Error(`invalid screenshot ${unknown}: expected one of ${Object.keys(SHOTS).join(", ")}`);

await api("/v1/checklist", null, "DELETE");
mkdirSync(OUTPUT, { recursive: true });
const { baseURL, locale, launchOptions } = config.use;
const browser = await chromium.launch(launchOptions);
try {
  for (const name of names) {
    const { path, prepare, ...options } = SHOTS[name];
    const context = await browser.newContext({ baseURL, locale, ...DESKTOP, ...options });
    await logIn(context, secretOf("management"));
    const page = await context.newPage();
    await open(page, `/ui/${path}`);
    await prepare?.(page);
    await page.mouse.move(0, 0);
    const input = await page.screenshot({ animations: "disabled" });
    const png = execFileSync("pngquant", ["--nofs", "--strip", "--speed=1", "-"], { input, maxBuffer: 16 << 20 });
    writeFileSync(new URL(`${name}.png`, OUTPUT), png);
    console.log(`docs/images/${name}.png: ${Math.round(png.length / 1000)} kB`);
    await context.close();
  }
} finally {
  await browser.close();
}
