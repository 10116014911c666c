// Steps that several specs share.

import { readFileSync } from "node:fs";

import { expect } from "@playwright/test";

import { open, overflowOnPhone, violations } from "./crawl.js";

export const PASSWORD = "correct horse battery";
const VIEWS = [["phone", 360, "light"], ["dark", 1280, "dark"], ["light", 1280, "light"]];

/** Checks a page with axe in both themes, and at phone width. With a `name`, saves pictures if STEAD_SCREENSHOTS names a directory. */
export async function check(page, name) {
  expect.soft([...(await violations(page)), ...(await overflowOnPhone(page))], name ?? page.url()).toEqual([]);
  const directory = process.env.STEAD_SCREENSHOTS;
  if (!directory || !name) return;
  const viewport = page.viewportSize();
  const isDark = await page.evaluate(() => matchMedia("(prefers-color-scheme: dark)").matches);
  for (const [view, width, colorScheme] of VIEWS) {
    await page.setViewportSize({ width, height: 800 });
    await page.emulateMedia({ colorScheme });
    await page.evaluate(() => scrollTo(0, 0));
    await page.screenshot({ path: `${directory}/${name}-${view}.png`, fullPage: true, animations: "disabled" });
  }
  await page.setViewportSize(viewport);
  await page.emulateMedia({ colorScheme: isDark ? "dark" : "light" });
}

/** Waits for a plan, confirms its risks, and returns its button. */
export async function confirmRisks(page) {
  const apply = page.getByRole("button", { name: "Apply", exact: true });
  await expect(apply).toBeVisible();
  for (const risk of await page.locator("input[name=risk]:visible").all()) await risk.check();
  return apply;
}

/** Waits until the project's page shows no change in progress. */
export const settled = (page) => expect(page.getByText("A change is in progress")).toBeHidden({ timeout: 120_000 });

/** Follows a link to a file, and returns the file's text. */
export async function download(page, name) {
  const [file] = await Promise.all([page.waitForEvent("download"), page.getByRole("link", { name, exact: true }).click()]);
  return readFileSync(await file.path(), "utf8");
}

/** Creates an account with the link of an invitation. */
export async function accept(page, link, name) {
  await open(page, link);
  await page.getByLabel("Name").fill(name);
  await page.getByLabel("Password").fill(PASSWORD);
  await page.getByRole("button", { name: "Create account" }).click();
  await expect(page).toHaveURL("/ui/");
}
