// The catalog: search, installation, the first login, and the review of an entry from an index.

import { execFileSync } from "node:child_process";
import { createServer } from "node:http";
import { fileURLToPath } from "node:url";

import { api, expect, stead, test } from "../fixtures.js";
import { loadBusybox } from "../support/cluster.js";
import { check } from "../support/steps.js";

const button = (page, name) => page.getByRole("button", { name, exact: true });
const remove = (name) => api(`/v1/project/${name}?volumes=trash`, null, "DELETE");

test("a built-in app is installed with one click, and shows its password", async ({ page, cleanup }) => {
  const archive = `${process.env.STEAD_CLUSTER_DIR}/ntfy.tar`;
  execFileSync("bash", [fileURLToPath(new URL("../../catalog/image.sh", import.meta.url)), "ntfy", archive]);
  await stead(["image", "load", archive]);
  await page.goto("/ui/catalog");
  await check(page);
  await page.getByLabel("Search apps").fill("push phone");
  await expect(page.locator(".app")).toHaveCount(1);
  await page.getByRole("link", { name: "ntfy" }).click();
  await page.getByLabel("Name", { exact: true }).fill("push");
  await page.getByLabel("Domain").fill("push.internal");
  await check(page);
  cleanup(() => remove("push"));
  await button(page, "Install").click();

  await expect(page.locator("#services")).toContainText("Running");
  await button(page, "Show password").click();
  const { Definition } = await api("/v1/project/push?reveal=true");
  await expect(page.locator("#credentials")).toContainText(Definition.Values.ADMIN_PASSWORD);
  await check(page);
});

test("an entry from an index needs a review, and starts behind a login", async ({ page, cleanup }) => {
  await loadBusybox();
  const entry = (mode) => `x-stead-app: {name: Site, web: "web:80", notes: "<b>Hello</b>"}
services: {web: {image: "busybox:1.35", init: true, command: httpd -f -h /etc, volumes: ["/srv/media:/media:${mode}"]}}`;
  const files = { "/index.json": '[{"id": "site", "name": "<i>Site</i>"}, 1]', "/apps/site.yaml": entry("ro") };
  const server = createServer((request, response) => response.end(files[request.url]));
  await new Promise((resolve) => server.listen(0, "127.0.0.1", resolve));
  cleanup(() => server.close());

  await page.goto("/ui/catalog/indexes");
  await button(page, "Add an index").click();
  await page.getByLabel("Name", { exact: true }).fill("friend");
  await page.getByLabel("URL").fill(`http://127.0.0.1:${server.address().port}`);
  await button(page, "Add").click();
  await expect(page.locator("main")).toContainText("Invalid entries: 1");
  await check(page);

  await page.goto("/ui/catalog?q=friend");
  await page.getByRole("link", { name: "<i>Site</i>" }).click();
  await page.getByLabel("Domain").fill("site.internal");
  await button(page, "Review").click();
  await expect(page.locator("#review")).toContainText("/srv/media (read-only)");
  await check(page);
  files["/apps/site.yaml"] = entry("rw");
  await button(page, "Accept and install").click();
  await expect(page.locator("#review")).toContainText(/Nothing was installed.*\/srv\/media \(writable\)/);
  cleanup(() => remove("site"));
  await button(page, "Accept and install").click();
  await expect(page.locator("main")).toContainText("<b>Hello</b>");

  const curl = 'curl -sk -o /dev/null -w "%{http_code}" --connect-to ::127.0.0.1: https://site.internal/hosts || true';
  const status = () => execFileSync("sh", ["-c", curl], { encoding: "utf8" });
  await expect.poll(status).toBe("401");
  await page.getByRole("link", { name: "Who can open it" }).click();
  await page.waitForURL(/domains$/);
  await page.getByRole("switch", { name: "Login for site.internal", checked: true }).click();
  await page.locator("input[name=risk]").check();
  await Promise.all([page.waitForEvent("load"), button(page, "Apply").click()]);
  await expect.poll(status).toBe("200");

  await page.goto("/ui/catalog/indexes");
  await button(page, "Remove").click();
  await page.locator("#confirm-button").click();
  await expect.poll(() => api("/v1/apps/indexes")).toEqual([]);
});
