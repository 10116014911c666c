// The audit log, requested restarts, log times and newer tags. This runs before the demo's apps start.

import { api, expect, shellJob, stead, test } from "../fixtures.js";
import { loadBusybox } from "../support/cluster.js";
import { open } from "../support/crawl.js";
import { startRegistry } from "../support/registry.js";
import { check } from "../support/steps.js";

test.beforeAll(() => loadBusybox());

test("a task waits for its variable, logs in order, and restarts without a crash", async ({ page, jobs, cleanup }) => {
  const task = `shutdown_delay = "100ms"
    secret "app" {
      provider = "nomad"
      path     = "nomad/jobs/talker"
    }`;
  await jobs.run("talker", shellJob("talker", "echo one; sleep 0.5; echo two >&2; sleep 0.5; echo three; sleep 999", { task }));
  await open(page, "/ui/jobs/talker@default");
  await expect(page.locator("main")).toContainText("needs the variable nomad/jobs/talker");
  await stead(["var", "put", "nomad/jobs/talker", "a=b"]);
  cleanup(() => api("/v1/var/nomad/jobs/talker", null, "DELETE"));
  const alloc = await jobs.running("talker");
  await expect.poll(() => stead(["alloc", "logs", "-stdout", alloc.ID])).toContain("three");
  await open(page, "/ui/jobs/talker@default/logs");
  await expect(page.locator(".log-row")).toHaveText(["one", "two", "three"]);
  await expect(page.locator(".log-timed .log-stderr")).toHaveAttribute("data-time", /\d\d:\d\d:\d\d/);

  for (const count of [1, 2, 3]) {
    await stead(["alloc", "restart", alloc.ID]);
    const state = async () => (await api(`/v1/allocation/${alloc.ID}`)).TaskStates.main;
    await expect.poll(state).toMatchObject({ Restarts: count, State: "running" });
    await open(page, "/ui/jobs/talker@default");
    expect(await page.locator("main").textContent()).not.toMatch(/crash/i);
  }
  await stead(["alloc", "exec", alloc.ID, "echo", "s3cret"]);
  await open(page, "/ui/audit?q=talker");
  await expect(page.locator("tbody tr")).toContainText(["Open a shell", "Restart job talker", "Save variable", "Run job talker"]);
  expect(await page.content()).not.toContain("s3cret");
  await check(page, "audit");
});

test("the audit log has filters and pages, and a name reorders no sentence", async ({ page, jobs }) => {
  const id = "evil\u202egnp";
  await jobs.run(id, shellJob(id, "sleep 999"));
  await open(page, `/ui/jobs/${encodeURIComponent(id)}@default`);
  await page.locator("#page-actions").getByRole("button", { name: "Stop" }).click();
  expect(await page.locator("body").innerText()).not.toContain("\u202e");
  await page.locator("#confirm-button").click();
  await expect.poll(async () => (await api(`/v1/job/${encodeURIComponent(id)}`)).Stop).toBe(true);
  for (let number = 0; number < 60; number++) await fetch(`${process.env.NOMAD_ADDR}/v1/var/paged/${number}`, { method: "DELETE" });

  await open(page, "/ui/audit?q=paged/");
  await expect(page.locator("tbody tr")).toHaveCount(50);
  await page.getByRole("link", { name: "Older" }).click();
  await expect(page.locator("tbody tr")).toHaveCount(10);
  await expect(page.locator("tbody tr").last()).toContainText(/paged\/0.*anonymous.*Refused/);
  await page.getByLabel("Result", { exact: true }).selectOption("accepted");
  await expect(page.locator("tbody tr")).toHaveCount(0);
  await page.getByLabel("Search the log").fill("stop job evil");
  await expect(page.locator("tbody tr")).toHaveText([/Stop job evil\\u202egnp.*127\.0\.0\.1, web UI/]);
});

test("a newer tag is applied safely, and the Compose file follows it and its undo", async ({ page, jobs, cleanup }) => {
  const registry = await startRegistry();
  cleanup(registry.close);
  for (const tag of ["1.0", "1.1", "2.0"]) registry.push(tag);
  const text = (tag) => `# 1.0 stays here
services:
  web:
    image: ${registry.image.replace("latest", tag)}
    command: [/busybox, sleep, "9999"]
    stop_signal: SIGKILL
    volumes: [data:/data]
    x-stead-auto-update-observe: 1s
volumes:
  data:
`;
  const stored = async () => (await api("/v1/project/tagged")).Definition.Files["compose.yaml"];
  const image = async () => (await api("/v1/job/tagged")).TaskGroups[0].Tasks[0].Config.image;
  await api("/v1/project/tagged", { SetFiles: { "compose.yaml": text("1.0") } });
  cleanup(() => stead(["trash", "empty", "-yes"]));
  cleanup(() => api("/v1/project/tagged?volumes=trash", null, "DELETE"));
  await jobs.running("tagged");
  await open(page, "/ui/projects/tagged@default");
  await page.getByRole("button", { name: "Check for updates" }).click();
  await expect(page.getByRole("button", { name: "Update to" })).toHaveText(["Update to 1.1", "Update to 2.0"]);
  await check(page, "newer-tag");
  await page.getByRole("button", { name: "Update to 1.1" }).click();
  await page.locator("#confirm-button").click();
  await expect(page.locator("#last-update")).toContainText("Applied");
  expect(await stored()).toBe(text("1.1"));
  expect((await api("/v1/project/tagged")).Notices).toEqual([]);
  await api("/v1/project/tagged", { SetValues: { UNUSED: "1" } });
  expect(await image()).toContain(":1.1@sha256:");
  await open(page, "/ui/projects/tagged@default/compose");
  await expect(page.locator("main")).not.toContainText(":1.1@");

  await stead(["job", "upgrade", "-rollback", "tagged"]);
  expect(await stored()).toBe(text("1.0"));
  await api("/v1/project/tagged", { SetValues: { UNUSED: "2" } });
  expect(await image()).toContain(":1.0@sha256:");
});
