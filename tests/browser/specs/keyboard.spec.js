import { api, expect, test } from "../fixtures.js";
import { violations } from "../support/crawl.js";

test("the jump-to search opens jobs and pages", async ({ page }) => {
  const search = page.getByRole("combobox", { name: "Jump to" });
  const selected = page.getByRole("option", { selected: true });
  // The results are not live, and the demo's apps may still be starting.
  await expect.poll(() => api("/v1/service/prometheus?namespace=monitoring")).toHaveLength(1);
  await page.goto("/ui/");
  await page.keyboard.press("/");
  await expect(search).toBeFocused();
  // One input event, so that no results for a part of the text appear first.
  await page.keyboard.insertText("prome");
  await expect(selected).toContainText("Job in monitoring");
  await page.keyboard.press("ArrowDown");
  await expect(selected).toContainText("Service in monitoring");
  expect(await violations(page)).toEqual([]);
  await page.keyboard.press("ArrowUp");
  await page.keyboard.press("Enter");
  await page.waitForURL("/ui/jobs/prometheus@monitoring");

  await page.keyboard.press("Control+k");
  await page.keyboard.type("no such thing");
  await expect(page.getByRole("dialog").getByRole("option")).toHaveText(["Nothing matches."]);
  await page.keyboard.press("Escape");
  await expect(search).toBeHidden();

  // Enter does not wait for the results.
  await page.keyboard.press("/");
  await page.keyboard.type("nodes\n");
  await page.waitForURL("/ui/nodes");
});

test("the jump-to search opens again in the frame in which it was closed", async ({ page }) => {
  await page.goto("/ui/");
  await page.keyboard.press("/");
  await page.keyboard.insertText("old text");
  await page.evaluate(() => {
    document.getElementById("jump").close();
    document.activeElement.dispatchEvent(new KeyboardEvent("keydown", { key: "/", bubbles: true, cancelable: true }));
  });
  await expect(page.getByRole("combobox", { name: "Jump to" })).toBeFocused();
  await page.keyboard.type("nodes\n");
  await page.waitForURL("/ui/nodes");
});

test("a late response of the jump-to search keeps the selection", async ({ page }) => {
  const selected = page.getByRole("option", { selected: true });
  await page.goto("/ui/");
  await page.keyboard.press("/");
  await expect(selected).toHaveId("hit-0");
  await page.keyboard.press("Escape");

  // Opening the dialog shows the previous results, and requests them again.
  let release;
  const released = new Promise((resolve) => (release = resolve));
  await page.route(/\/ui\/search/, (route) => released.then(() => route.continue()));
  await page.evaluate(() => document.getElementById("hit-0").classList.add("previous"));
  await page.keyboard.press("/");
  await page.keyboard.press("ArrowDown");
  release();
  await expect(page.locator("#jump-results .previous")).toHaveCount(0);
  await expect(selected).toHaveId("hit-1");
});

test("a job can be found and opened without a mouse", async ({ page }) => {
  /** Presses Tab until `target` has the focus. */
  const tabTo = (target) =>
    expect(async () => {
      await page.keyboard.press("Tab");
      expect(await target.evaluate((element) => element === document.activeElement)).toBe(true);
    }).toPass({ intervals: [0], timeout: 45_000 });

  await page.goto("/ui/");
  await page.keyboard.type("gj");
  await page.waitForURL("/ui/jobs");
  await page.keyboard.press("Tab");
  await expect(page.getByRole("link", { name: "Skip to content" })).toBeInViewport();
  await page.keyboard.press("Enter");
  await tabTo(page.getByRole("searchbox"));
  // In a text field, `g` and `r` are letters and no shortcut.
  await page.keyboard.type("postgres");
  await expect(page.locator("tbody tr")).toHaveCount(1);
  await tabTo(page.locator("tbody").getByRole("link", { name: "postgres" }));
  await page.keyboard.press("Enter");
  await page.waitForURL("/ui/jobs/postgres@default");

  // A confirmation starts on its harmless button, and returns the focus.
  const stop = page.locator("#page-actions").getByRole("button", { name: "Stop" });
  await tabTo(stop);
  await page.keyboard.press("Enter");
  await expect(page.getByRole("dialog")).toContainText("postgres");
  await page.keyboard.press("Escape");
  await expect(stop).toBeFocused();
});
