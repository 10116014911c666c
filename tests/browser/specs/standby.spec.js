// The standby copy of a project. The cluster has one node, so no copy can be made.

import { api, expect, test } from "../fixtures.js";
import { loadBusybox } from "../support/cluster.js";
import { open } from "../support/crawl.js";
import { check } from "../support/steps.js";

const COMPOSE = `x-stead-standby: true
services:
  app:
    image: busybox:1.35
    command: sleep 9999
    stop_signal: SIGKILL
    volumes: [pages:/data]
volumes:
  pages:
`;

test("an owner sees why a project has no standby copy, and changes its settings", async ({ page, cleanup }) => {
  test.slow();
  const button = (name) => page.getByRole("button", { name, exact: true });
  const card = page.locator("#standby");
  await loadBusybox();
  await api("/v1/project/ledger", { SetFiles: { "compose.yaml": COMPOSE } });
  cleanup(() => api("/v1/project/ledger?volumes=trash", null, "DELETE"));

  await open(page, "/ui/projects/ledger@default/data");
  await expect(card).toContainText(/no other node is ready/i, { timeout: 60_000 });
  await expect(button("Fail over")).toBeHidden();
  await check(page, "standby");

  await button("Change").click();
  await page.getByLabel("Interval").fill("5");
  await button("Plan").click();
  await expect(page.locator("#standby-settings .form-error")).toContainText("from 1s to 24h");
  await page.getByLabel("Interval").fill("5m");
  await button("Plan").click();
  await button("Apply").click();
  await expect(card).toContainText("5m0s");

  await button("Change").click();
  await page.getByLabel("Keep a copy on").selectOption("false");
  await button("Plan").click();
  await button("Apply").click();
  await expect.poll(() => api("/v1/standby?job=ledger")).toEqual([]);
});
