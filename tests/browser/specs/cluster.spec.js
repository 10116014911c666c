// The actions on the pages of variables, volumes and nodes, and doctor's findings.

import { readFileSync, writeFileSync } from "node:fs";
import { api, expect, test } from "../fixtures.js";
import { open, ready } from "../support/crawl.js";

const button = (scope, name) => scope.getByRole("button", { name, exact: true });

test("a variable's values stay hidden, and an edit changes only what was typed", async ({ page, cleanup }) => {
  const path = "/v1/var/cluster-spec/app";
  const items = { pem: "\nline one\r\n<b>two</b>\u0000 ", token: "first-secret" };
  cleanup(() => api(path, null, "DELETE"));
  await api(path, { Items: items });

  const response = await open(page, "/ui/variables/var/cluster-spec/app@default");
  expect(await response.text()).not.toContain("first-secret");
  await button(page, "Show token").click();
  await expect(page.getByText("first-secret")).toBeVisible();
  await button(page, "Show token").click();
  await expect(page.getByText("first-secret")).toHaveCount(0);
  await button(page, "Copy token").click();
  await expect.poll(() => page.evaluate(() => navigator.clipboard.readText())).toBe("first-secret");

  await page.getByRole("link", { name: "Edit" }).click();
  const [key, value] = [page.getByLabel("Key"), page.getByLabel("Value", { exact: true })];
  await expect(button(page, "Save")).toBeVisible();
  await ready(page);
  await button(page, "Add an item").click();
  await expect(key).toHaveCount(3);
  await key.last().fill("added");
  await value.last().fill(" a\nb\n");
  await button(page, "Show and edit the value").first().click();
  await expect(value.first()).toHaveValue(/line one/);
  await button(page, "Save").click();
  await expect(button(page, "Show added")).toBeVisible();
  expect((await api(path)).Items).toEqual({ ...items, added: " a\nb\n" });

  // A change by another writer is not overwritten.
  await page.getByRole("link", { name: "Edit" }).click();
  await expect(button(page, "Save")).toBeVisible();
  await api(path, { Items: { token: "second-secret" } });
  await button(page, "Save").click();
  await expect(page.getByRole("alert")).toContainText("nothing was saved");
  expect((await api(path)).Items).toEqual({ token: "second-secret" });

  await page.getByRole("link", { name: "Cancel" }).click();
  await button(page, "Delete").click();
  await page.locator("#confirm-button").click();
  await expect(page).toHaveURL("/ui/variables");
  await expect(api(path)).rejects.toThrow("404");
});

test("a volume is created, deleted only with its name, and put back", async ({ page, cleanup }) => {
  const volumes = () => api("/v1/volumes?type=host&prefix=cluster-spec");
  cleanup(async () => Promise.all((await volumes()).map(({ ID }) => api(`/v1/volume/host/${ID}`, null, "DELETE"))));
  await page.goto("/ui/storage/volumes");
  await button(page, "Create a volume").click();
  await page.getByLabel("Name", { exact: true }).fill("cluster-spec");
  await page.getByLabel("Owner").fill("1000:1000");
  await button(page, "Create volume").click();
  await expect(page.getByText("No size limit")).toBeVisible();
  const file = async () => `${(await api(`/v1/volume/host/${(await volumes())[0].ID}`)).HostPath}/file`.replace("/var", process.env.STEAD_CLUSTER_DIR);
  writeFileSync(await file(), "rows");

  await button(page, "Delete").click();
  const dialog = page.getByRole("dialog");
  await expect(dialog).toContainText("Its data goes to the trash");
  await dialog.getByRole("textbox").fill("cluster");
  await button(dialog, "Delete volume").click();
  await expect(dialog.getByRole("alert")).toContainText("does not match");
  expect(await volumes()).toHaveLength(1);
  await dialog.getByRole("textbox").fill("cluster-spec");
  await button(dialog, "Delete volume").click();
  await expect(page).toHaveURL("/ui/volumes");
  expect(await volumes()).toEqual([]);

  await page.locator("main").getByRole("link", { name: "Trash" }).click();
  await button(page.getByRole("row", { name: "cluster-spec" }), "Put back").click();
  await page.locator("#confirm-button").click();
  await expect(page.getByText("The data is back")).toBeVisible();
  expect(readFileSync(await file(), "utf8")).toBe("rows");

  await api(`/v1/volume/host/${(await volumes())[0].ID}`, null, "DELETE");
  await button(page, "Empty the trash").click();
  await page.locator("#confirm-button").click();
  await expect(page.getByText("The trash is empty")).toBeVisible();
});

test("draining the only node warns that everything stops", async ({ page }) => {
  const [{ ID }] = await api("/v1/nodes");
  await page.goto(`/ui/clients/${ID}`);
  await button(page, "Drain").click();
  await expect(page.getByRole("dialog")).toContainText("Everything will stop");
  await button(page.getByRole("dialog"), "Cancel").click();
  expect((await api(`/v1/node/${ID}`)).Drain).toBe(false);
});

test("doctor runs once per visit, and again on request", async ({ page }) => {
  let runs = 0;
  page.on("request", (request) => (runs += Number(request.url().includes("/doctor/findings"))));
  await page.goto("/ui/doctor");
  // The cluster has no name server.
  const problem = page.getByRole("listitem").filter({ hasText: "lists no DNS server" });
  await expect(problem).toContainText("Fix: add a working DNS server");
  expect(runs).toBe(1);
  await button(page, "Run again").click();
  await expect.poll(() => runs).toBe(2);
  await expect(problem).toBeVisible();
});
