import { expect, test } from "../fixtures.js";
import { violations } from "../support/crawl.js";

test("the jump-to search opens jobs and pages", async ({ page }) => {
  const search = page.getByRole("combobox", { name: "Jump to" });
  const selected = page.getByRole("option", { selected: true });
  await page.goto("/ui/");
  await page.keyboard.press("/");
  await expect(search).toBeFocused();
  await page.keyboard.type("prome");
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
