// Backups, updates and alerts. This runs before the demo's apps start, so that a backup is small.

import { once } from "node:events";
import { renameSync } from "node:fs";
import { createServer } from "node:http";

import { api, expect, logIn, stead, test } from "../fixtures.js";
import { open, overflowOnPhone, violations } from "../support/crawl.js";
import { startRegistry } from "../support/registry.js";

const REPOSITORY = `${process.env.STEAD_CLUSTER_DIR}/srv/backups`;

const job = (image) => `job "notes" {
  meta {
    stead_auto_update             = "digest"
    stead_auto_update_notify_only = "true"
    stead_auto_update_observe     = "1s"
  }
  update {
    min_healthy_time = "0s"
  }
  task "main" {
    driver      = "docker"
    kill_signal = "SIGKILL"
    config {
      image   = "${image}"
      command = "/busybox"
      args    = ["sleep", "9999"]
      mount {
        type   = "volume"
        source = "notes-data"
        target = "/data"
      }
    }
  }
}`;

/** Starts a webhook that collects the bodies of its requests. */
async function startWebhook(cleanup) {
  const bodies = [];
  const server = createServer((request, response) => request.on("data", (data) => bodies.push(`${data}`)).on("end", () => response.end()));
  await once(server.listen(0, "127.0.0.1"), "listening");
  cleanup(() => server.close().closeAllConnections());
  return { url: `http://127.0.0.1:${server.address().port}/secret-path`, bodies };
}

async function deleteVolumes() {
  for (const { ID, Name } of await api("/v1/volumes?type=host")) {
    if (Name.startsWith("notes-data")) await expect(() => api(`/v1/volume/host/${ID}`, null, "DELETE")).toPass({ timeout: 45_000 });
  }
}

test("a job is backed up, restored and updated, and a failure is reported", async ({ page, context, jobs, cleanup }, info) => {
  const button = (name) => page.getByRole("button", { name, exact: true });
  const table = (name) => page.getByRole("group", { name, exact: true });
  const shell = async (script) => stead(["alloc", "exec", (await jobs.running("notes")).ID, "/busybox", "sh", "-c", script]);
  const inspect = async (name) => {
    expect.soft([...(await violations(page)), ...(await overflowOnPhone(page))], name).toEqual([]);
    await page.screenshot({ path: info.outputPath(`${name}.png`), fullPage: true });
  };

  await open(page, "/ui/backups");
  await expect(page.locator(".empty")).toContainText("Set up backups");
  const [registry, webhook] = [await startRegistry(), await startWebhook(cleanup)];
  cleanup(registry.close);
  cleanup(deleteVolumes);
  await jobs.run("notes", job(registry.image));
  await stead(["alert", "add", "webhook", webhook.url]);
  cleanup(() => api("/v1/alerts/channels?name=webhook", null, "DELETE"));
  await shell("echo saved >/data/note");
  const sheet = await stead(["backup", "init", "-no-backup", "/srv/backups"]);
  cleanup(() => stead(["backup", "disable", "-yes"]));
  const key = (await stead(["backup", "key"])).trim();
  expect(sheet).toContain(`RECOVERY KEY\n\n    ${key}\n`);
  expect(sheet).toContain("stead backup restore -all /srv/backups");

  await button("Back up now").click();
  await expect(table("Covered")).toContainText(/notes-data.*atlas.*notes/);
  await expect(page.locator("#page-header")).toContainText("Healthy");
  await expect(table("Targets")).toContainText(/main.*srv.backups.*Healthy.*Last 3/);
  await button("Check now").click();
  await expect(table("History")).toContainText(/Check.*Succeeded.*Backup.*Succeeded/);
  expect(await page.content()).not.toContain(key);
  await inspect("backups");

  await shell("echo changed >/data/note");
  await page.getByRole("link", { name: "Restore" }).click();
  await page.getByLabel("App or volume").selectOption({ label: "notes-data on atlas" });
  await button("Show the plan").click();
  await expect(page.locator("#restore-plan")).toContainText(/Apps that restart\s*notes.*Replaces the current data/);
  await inspect("restore");
  await button("Restore notes-data").click();
  expect(await shell("/busybox cat /data/note")).toBe("changed\n");
  await page.locator("#confirm-button").click();
  await expect(table("History")).toContainText(/Restore.*Succeeded.*Check/);
  expect(await shell("/busybox cat /data/note")).toBe("saved\n");

  registry.push();
  await open(page, "/ui/updates");
  const row = table("Images").getByRole("row").filter({ hasText: "notes" });
  await row.getByRole("button", { name: "Check" }).click();
  await expect(row).toContainText("Available");
  await row.getByRole("button", { name: "Update" }).click();
  await page.locator("#confirm-button").click();
  await expect(table("Update history")).toContainText("Applied");
  await expect(row).toContainText("Up to date");
  await inspect("updates");

  renameSync(REPOSITORY, `${REPOSITORY}-unmounted`);
  await expect(stead(["backup", "run"])).rejects.toThrow(/Backup \S+ failed/);
  await open(page, "/ui/");
  await expect(page.locator("#verdict")).toContainText("The last backup failed");
  await expect(page.locator("#verdict")).not.toContainText("stead backup status");
  await page.screenshot({ path: info.outputPath("overview.png") });
  await expect(page.locator("#verdict [id^=problem-backup-failed]")).toHaveCount(0);
  await open(page, "/ui/alerts");
  await expect(table("Active alerts")).toContainText(/backup/i);
  const received = webhook.bodies.length;
  await button("Send a test").click();
  await expect(page.locator("#toasts")).toContainText("Sent a test to webhook");
  expect(webhook.bodies.length).toBeGreaterThan(received);
  expect(await page.content()).not.toContain("secret-path");
  await inspect("alerts");
  await open(page, "/ui/doctor");
  await expect(page.getByRole("listitem").filter({ hasText: "The last backup failed" }).getByRole("img", { name: "Problem" })).toBeVisible();

  await api("/v1/acl/policy/maintenance", { Name: "maintenance", Rules: 'operator { policy = "read" }\nnamespace "*" { policy = "read" }' });
  cleanup(() => api("/v1/acl/policy/maintenance", null, "DELETE"));
  const token = await api("/v1/acl/token", { Type: "client", Policies: ["maintenance"] });
  cleanup(() => api(`/v1/acl/token/${token.AccessorID}`, null, "DELETE"));
  renameSync(`${REPOSITORY}-unmounted`, REPOSITORY);
  await logIn(context, token.SecretID);
  for (const path of ["backups", "backups?restore=1", "updates", "alerts"]) {
    await open(page, `/ui/${path}`);
    await expect(page.locator("main form[method=post] button:disabled").first(), path).toBeVisible();
    await expect(page.locator("main form[method=post] button:enabled"), path).toHaveCount(0);
  }
});
