// The usage graphs: the read-out by pointer and keyboard, and the range switch.

import { api, expect, test } from "../fixtures.js";
import { open } from "../support/crawl.js";

test("a graph reads out its values, also after a live update", async ({ page }) => {
  const [{ ID }] = await api("/v1/nodes");
  const hasUsage = async () => (await api("/v1/client/stats/history")).Series.length;
  await expect.poll(hasUsage).toBe(1);
  await open(page, `/ui/nodes/${ID}`);
  const plot = page.getByRole("group", { name: /^Memory in the last/ });
  const readout = plot.locator(".graph-readout");

  await plot.press("End");
  await expect(readout).toContainText(/Used \d.*iB/);
  const last = await readout.locator("p").first().textContent();
  await plot.press("Home");
  await expect(readout).not.toContainText(last);
  await plot.press("Escape");
  await expect(readout).toHaveCount(0);

  await plot.press("End");
  await page.getByRole("link", { name: "24 h" }).dispatchEvent("click");
  await expect(plot).toHaveAccessibleName(/the last 24 hours/);
  await expect(page).toHaveURL(/range=24h/);
  await expect(plot).toBeFocused();
  await expect(readout).toContainText(/Used \d.*iB/);

  await plot.hover({ position: { x: 5, y: 50 } });
  await expect(readout).toContainText("No data");
  await page.getByRole("heading", { name: "Usage" }).hover();
  await expect(readout).toHaveCount(0);
});
