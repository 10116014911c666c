// The list of what each app could reach.

import { expect, shellJob, test } from "../fixtures.js";
import { loadBusybox } from "../support/cluster.js";
import { open } from "../support/crawl.js";
import { check } from "../support/steps.js";

const group = `volume "media" {
  type   = "host"
  source = "media"
}`;

/** @param {boolean} readOnly */
const mount = (readOnly) => `volume_mount {
  volume      = "media"
  destination = "/media"
  read_only   = ${readOnly}
}`;

test("an app's page leads to its paths, its privileges and the apps that it reaches", async ({ page, jobs }) => {
  await loadBusybox();
  await jobs.run("player", shellJob("player", "sleep 999", { group, task: mount(true) }));
  await jobs.run("fetcher", shellJob("fetcher", "sleep 999", { group, task: `user = "1000"\n${mount(false)}` }));
  await jobs.running("player");
  await jobs.running("fetcher");

  await open(page, "/ui/jobs/player@default");
  await page.getByRole("link", { name: "What this app can access" }).click();
  const list = page.locator("#reach");
  await expect(list.getByRole("heading")).toHaveText(["player"]);
  await expect(list).toContainText("Reads /srv/media (main)");
  await expect(list).toContainText("Reads files of fetcher");
  await expect(list).toContainText("Runs as root without a user namespace");

  await page.getByRole("link", { name: "All apps" }).click();
  const other = list.locator(".card", { has: page.getByRole("heading", { name: "fetcher" }) });
  await expect(other).toContainText("Writes /srv/media");
  await expect(other).not.toContainText("as root");
  await check(page, "reach");

  await open(page, "/ui/reach?job=missing");
  await expect(list).toContainText("No apps");
});
