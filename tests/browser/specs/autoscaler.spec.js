// The page of the autoscaler.

import { expect, shellJob, test } from "../fixtures.js";
import { open, overflowOnPhone, violations } from "../support/crawl.js";

const scaling = (value) => `scaling {
  min = 1
  max = 2
  policy {
    evaluation_interval = "1s"
    check "<b>office hours</b>" {
      strategy "fixed-value" {
        value = ${value}
      }
    }
  }
}`;

test("explains a change, and the reason why a policy is invalid", async ({ page, jobs }, info) => {
  await jobs.run("elastic", shellJob("elastic", "sleep 999", { group: scaling(5) }));
  await jobs.run("mistyped", shellJob("mistyped", "sleep 999", { group: scaling('"many"') }));
  await open(page, "/ui/scaling");
  const card = (name) => page.locator(".card").filter({ has: page.getByRole("heading", { name }) });
  await expect(card("mistyped/app")).toContainText(/Invalid.*invalid value many/);
  await expect(card("elastic/app")).toContainText(/Steady.*the maximum is 2.*2, within 1 to 2/, { timeout: 60_000 });
  await expect(page.getByRole("group", { name: "Checks of elastic/app" })).toContainText("<b>office hours</b> Deciding");
  await expect(page.getByRole("group", { name: "Changes of elastic/app" })).toContainText("1 to 2");
  await page.screenshot({ path: info.outputPath("scaling.png") });
  expect([...(await violations(page)), ...(await overflowOnPhone(page))]).toEqual([]);
});
