// The ingress page, and the URLs of routes on the job's page and the overview.

import { expect, shellJob, test } from "../fixtures.js";
import { overflowOnPhone, violations } from "../support/crawl.js";

const ID = "ingress-spec";
// A name under .internal gets its certificate from the local CA.
const URL = "https://spec.internal";
const GROUP = `
  network {
    mode = "bridge"
    port "http" {
      to = 8080
    }
  }
  service {
    name     = "${ID}"
    provider = "nomad"
    port     = "http"
    tags     = ["ingress=spec.internal", "ingress=refused.internal middlewares=missing"]
  }
`;

test("routes show their backends, certificates and failures", async ({ page, jobs }) => {
  await jobs.run(ID, shellJob(ID, "exec httpd -f -p 8080", { group: GROUP }));
  const alloc = await jobs.running(ID);
  const link = page.locator(`main a[href="${URL}/"]`);

  await page.goto("/ui/ingress");
  const rows = page.getByRole("group", { name: "Routes" }).getByRole("row");
  const served = rows.filter({ hasText: "spec.internal" }).filter({ hasNotText: "refused" });
  await expect(served).toContainText(/Ready.*1\/1.*Valid/);
  await expect(rows.filter({ hasText: "refused.internal" })).toContainText("Failed");
  await expect(page.locator(".notice")).toContainText("missing");
  await expect(page.getByRole("group", { name: "Nodes" })).toContainText(/atlas.*Running.*:443/);
  await expect(link).toBeVisible();
  expect([...(await violations(page)), ...(await overflowOnPhone(page))]).toEqual([]);

  await served.locator("a.row-link").click();
  await expect(page.getByRole("group", { name: "Backends" })).toContainText(`${alloc.ID.slice(0, 8)}Healthy`);
  await expect(page.getByRole("group", { name: "Certificates" })).toContainText("spec.internalValid");
  expect([...(await violations(page)), ...(await overflowOnPhone(page))]).toEqual([]);

  for (const path of [`/ui/jobs/${ID}@default`, "/ui/"]) {
    await page.goto(path);
    await expect(link, path).toBeVisible();
    await expect(page.locator('main a[href*="refused.internal"][target]'), path).toHaveCount(0);
  }
  await expect(page.locator("#verdict")).toContainText("Route refused.internal has failed");
});
