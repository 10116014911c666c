// A new cluster, before the demo's apps are started.

import { expect, test } from "../fixtures.js";
import { isSeeded } from "../support/cluster.js";
import { open, overflowOnPhone, violations } from "../support/crawl.js";

test("a new cluster shows how to add the first app", async ({ page }) => {
  test.skip(isSeeded(), "needs a new cluster");
  await open(page, "/ui/");
  await expect(page.locator("#first-app a")).toHaveText(["Catalog", "Compose file", "Git repository", "Job file"]);
  expect([...(await violations(page)), ...(await overflowOnPhone(page))]).toEqual([]);
  for (const section of ["git", "services", "ingress", "images", "variables", "updates", "scaling", "alerts"]) {
    await open(page, `/ui/${section}`);
    await expect(page.locator(".empty h2"), section).toBeVisible();
  }
});
