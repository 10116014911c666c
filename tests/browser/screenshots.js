// Regenerates the screenshots in docs/images from a new cluster, and shrinks them with pngquant.
//
//   bash cluster.sh exec DIR node screenshots.js [NAME…]
//
// The first run adds the apps of demo/apps. The graphs need some history, so run it again after ten minutes.

import { execFileSync } from "node:child_process";
import { mkdirSync, readFileSync, writeFileSync } from "node:fs";

import { chromium, expect } from "@playwright/test";

import { logIn } from "./fixtures.js";
import config from "./playwright.config.js";
import { api, run, secretOf, stead } from "./support/cluster.js";
import { open } from "./support/crawl.js";

const OUTPUT = new URL("../../docs/images/", import.meta.url);
const DESKTOP = { viewport: { width: 1280, height: 800 }, deviceScaleFactor: 1.5 };
const PHONE = { viewport: { width: 390, height: 780 }, deviceScaleFactor: 2, hasTouch: true };

/** The Compose file of each app. */
const APPS = { bookmarks: "site", calendar: "site", forum: "forum", photos: "site", recipes: "site" };

const demo = (path) => readFileSync(new URL(`demo/${path}`, import.meta.url), "utf8");

function addApp(name, file) {
  return api(`/v1/project/${name}`, { SetFiles: { "compose.yaml": demo(`apps/${file}.yaml`) } }, "PUT");
}

async function addApps() {
  await run("bash", ["demo/images.sh", "busybox", "nginx", "redis"]);
  for (const [name, file] of Object.entries(APPS)) {
    await addApp(name, file);
    await stead(["app", "domain", "-yes", name, `web:80=${name}.example.com`]);
  }
  // No proxy runs here, so the job uses the ingress.
  await stead(["job", "run", "-"], demo("jobs/blog.hcl").replace(/tags = \[[^\]]*\]/, 'tags = ["ingress=blog.example.com"]'));
}

async function crash(page) {
  await addApp("feeds", "crash");
  await expect(page.locator("#verdict")).toContainText(/keeps crashing.*FATAL/s, { timeout: 120_000 });
}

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
  await page.getByText("Connected to").waitFor();
  await page.keyboard.type("top\n");
  await page.getByText("Load average").waitFor();
}

const SHOTS = {
  overview: { path: "" },
  job: { path: "jobs/blog@default", viewport: { width: 1440, height: 1220 } },
  plan: { path: "jobs/blog@default/edit", prepare: plan },
  logs: { path: "projects/forum@default/logs", colorScheme: "dark" },
  terminal: { path: "projects/forum@default/shell?service=web", colorScheme: "dark", prepare: top },
  phone: { path: "projects/forum@default", ...PHONE },
  // Last, because the other pictures show a healthy server.
  "overview-dark": { path: "", colorScheme: "dark", prepare: crash },
};

const names = process.argv.length > 2 ? process.argv.slice(2) : Object.keys(SHOTS);
const unknown = names.find((name) => !(name in SHOTS));
if (unknown) throw new Error(`invalid screenshot ${unknown}: expected one of ${Object.keys(SHOTS).join(", ")}`);

const exists = async (name) => (await api("/v1/projects")).some(({ Name }) => Name === name);
if (!(await exists("forum"))) await addApps();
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
  if (await exists("feeds")) await api("/v1/project/feeds", null, "DELETE");
}
