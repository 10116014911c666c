// The checklist, the forms of backups and alerts, and the Data tab. This runs before the demo's apps start.

import { existsSync, mkdirSync, writeFileSync } from "node:fs";

import { api, expect, logIn, stead, test } from "../fixtures.js";
import { loadBusybox } from "../support/cluster.js";
import { open } from "../support/crawl.js";
import { startReceiver } from "../support/receiver.js";
import { check, download } from "../support/steps.js";

const SRV = `${process.env.STEAD_CLUSTER_DIR}/srv`;
const TAB = "/ui/projects/diary@default/data";
const ODD_NAME = '<img src=x> 100% "ä".txt';
const COMPOSE = `services:
  app:
    image: busybox:1.35
    command: sh -c "mkdir -p /data/2026; echo entry >/data/2026/may.txt; exec sleep 9999"
    stop_signal: SIGKILL
    volumes: [pages:/data, /srv/diary:/photos]
volumes:
  pages:
`;

test("an owner completes the checklist, and reads files now and from a backup", async ({ page, context, cleanup }) => {
  test.slow();
  const button = (name) => page.getByRole("button", { name, exact: true });
  const link = (name) => page.getByRole("link", { name, exact: true });
  const checklist = page.locator("#checklist");
  await loadBusybox();
  mkdirSync(`${SRV}/diary`, { recursive: true });
  writeFileSync(`${SRV}/diary/${ODD_NAME}`, "saved");
  await api("/v1/project/diary", { SetFiles: { "compose.yaml": COMPOSE } });
  cleanup(() => api("/v1/project/diary?volumes=trash", null, "DELETE"));
  await expect(() => api("/v1/data/files?volume=diary_pages&node=atlas&path=2026/may.txt")).toPass({ timeout: 60_000 });

  await test.step("backups start only after the key is confirmed", async () => {
    await open(page, "/ui/");
    await link("Set up backups").click();
    await expect(page.getByLabel("Server")).toBeVisible();
    await check(page, "sftp");
    await link("Directory").click();
    await page.waitForURL(/kind=directory/);
    await page.getByLabel("Directory").fill("relative");
    await button("Test and continue").click();
    await expect(page.locator("main .form-error")).toContainText("absolute path");
    await page.getByLabel("Directory").fill("/srv/diary-backups");
    await button("Test and continue").click();
    const key = await page.locator("#recovery-key code").textContent();
    expect(await download(page, "Download")).toContain(key);
    expect((await api("/v1/backup/status")).Configured).toBe(false);
    expect(existsSync(`${SRV}/diary-backups/config`)).toBe(false);
    await check(page, "key");
    await page.getByLabel("Directory").fill("/srv/diary-backups/");
    await expect(page.getByText("The target works")).toBeHidden();
    await button("Test and continue").click();
    cleanup(() => api("/v1/backup/config", null, "DELETE"));
    await button("I saved the key: turn on backups").click();
    await button("Back up and test a restore").click();
    await expect(checklist).toContainText(/Restored and verified.*\d files/, { timeout: 120_000 });
    expect((await stead(["backup", "key"])).trim()).toBe(key);
    await check(page, "checklist");

    await open(page, "/ui/backups/setup");
    expect(await page.content()).not.toContain(key);
    await page.getByText("Schedule and retention").click();
    await page.getByLabel("Daily backups to keep").fill("14");
    await button("Save").click();
    await expect(page.locator("#target-main")).toContainText("14 daily");
    await check(page, "backups");
  });

  await test.step("alerts are saved only after a delivered test", async () => {
    const receiver = await startReceiver(cleanup);
    await open(page, "/ui/alerts/new?kind=email");
    await page.getByText("More options").click();
    await check(page, "email");
    await open(page, "/ui/alerts/new?kind=webhook");
    await page.getByLabel("Webhook URL").fill(`${receiver.url}/wrong`);
    await button("Test and save").click();
    await expect(page.locator("main .form-error")).toContainText("404");
    await expect(page.locator("main .form-error")).not.toContainText("-no-test");
    await page.getByLabel("Webhook URL").fill(`${receiver.url}/hook`);
    await page.getByLabel("Format").selectOption("Discord");
    await button("Test").click();
    await expect(page.locator("#toasts")).toContainText("Nothing is saved yet");
    expect(receiver.requests.at(-1)).toContain('POST /hook {"content"');
    expect((await api("/v1/alerts")).Channels).toEqual([]);
    await button("Test and save").click();
    await expect(page.locator("#channel-webhook")).toContainText("Working");
    await open(page, "/ui/");
    await expect(checklist).toHaveCount(0);
    await open(page, "/ui/alerts/new?kind=heartbeat");
    await page.getByLabel("Monitor URL").fill(`${receiver.url}/ping`);
    await button("Test and save").click();
    await expect(page.locator("#heartbeat")).toContainText("Working");
    await check(page, "alerts");
    for (const row of [page.locator("#heartbeat"), page.locator("#channel-webhook")]) {
      await row.getByRole("button", { name: "Remove" }).click();
      await page.locator("#confirm-button").click();
      await expect(row).toHaveCount(0);
    }
    await open(page, "/ui/");
    await button("Dismiss").click();
    await expect(checklist).toHaveCount(0);
  });

  await test.step("the files of a stopped project", async () => {
    await api("/v1/project/diary/stop", {});
    writeFileSync(`${SRV}/diary/${ODD_NAME}`, "changed");
    await open(page, TAB);
    await expect(page.locator("#data")).toContainText(/diary_pages.*6 B.*Browse the backup/);
    await check(page, "data");
    await link("/srv/diary").click();
    expect(await download(page, ODD_NAME)).toBe("changed");
    await link("Choose a backup").click();
    await page.locator("#data-copies a").first().click();
    expect(await download(page, ODD_NAME)).toBe("saved");
    await check(page, "files");
    await link("Restore this volume").click();
    await button("Show the plan").click();
    await expect(button("Restore /srv/diary")).toBeVisible();
    await open(page, "/ui/volumes");
    await link("diary_pages").click();
    await link("Browse files").click();
    await link("2026").click();
    expect(await download(page, "may.txt")).toBe("entry\n");
  });

  await test.step("a reader gets no file, and a writer no host path", async () => {
    const [{ ID: backup }] = await api("/v1/backup/list");
    cleanup(() => api("/v1/acl/policy/diary", null, "DELETE"));
    for (const [policy, status] of [["read", 403], ["write", 200]]) {
      await api("/v1/acl/policy/diary", { Name: "diary", Rules: `namespace "default" { policy = "${policy}" }` });
      const token = await api("/v1/acl/token", { Type: "client", Policies: ["diary"] });
      cleanup(() => api(`/v1/acl/token/${token.AccessorID}`, null, "DELETE"));
      await logIn(context, token.SecretID);
      for (const from of ["", backup]) {
        const get = (volume) => context.request.get(`/ui/volumes/files/download?node=atlas&volume=${volume}&backup=${from}`);
        expect([(await get("diary_pages")).status(), (await get("/srv/diary")).status()]).toEqual([status, 403]);
      }
      await open(page, TAB);
      await expect(page.locator("#data")).toContainText("diary_pages");
      await expect(link("diary_pages")).toHaveCount(status === 200 ? 1 : 0);
    }
  });
});
