// The job editor and the terminal, beyond the main flow.

import { api, expect, shellJob, stead, test } from "../fixtures.js";
import { open } from "../support/crawl.js";

const button = (page, name) => page.getByRole("button", { name, exact: true });

test("the editor points at errors, and applies only what was planned", async ({ page, jobs }) => {
  const id = "editor-plan";
  const job = `variable "count" {}\n${shellJob(id, "sleep 999", { group: "count = var.count" })}`;
  jobs.own(id);
  await stead(["job", "run", "-detach", "-var", "count=0", "-"], job);
  await open(page, `/ui/jobs/${id}@default/edit`);
  const source = page.getByRole("textbox", { name: "Job specification" });
  const plan = page.locator("#plan");
  await expect(page.getByRole("textbox", { name: "HCL variables" })).toHaveValue('count = "0"\n');
  await expect(page.locator(".editor-lines")).toHaveCount(2);

  await source.fill(job.replace("cpu    = 10", "cpu    = -1"));
  await button(page, "Plan").click();
  await plan.getByRole("button", { name: /^Line/ }).click();
  await expect(page.locator(".editor-lines .bad.current")).toHaveText("cpu = -1");
  await page.keyboard.press("End");
  await page.keyboard.press("Enter");
  await page.keyboard.type("x");
  expect(await source.inputValue()).toContain("-1\n        x\n");

  await source.fill(job.replace(id, `${id}-renamed`));
  await button(page, "Plan").click();
  await expect(plan).toContainText("You renamed the job");
  const edited = job.replace("memory = 32", "memory = 48");
  await source.fill(edited);
  await expect(button(page, "Apply")).toBeDisabled();
  await button(page, "Plan").click();
  await expect(plan).toContainText("32 MiB → 48 MiB");

  const { Job } = JSON.parse(await stead(["job", "inspect", id]));
  await api("/v1/jobs", { Job: { ...Job, Priority: 60 } });
  await button(page, "Apply").click();
  await expect(page.getByRole("alert")).toContainText("the job changed after the plan");
  await button(page, "Plan").click();
  await expect(plan).toContainText("The job changed after you opened the editor");
  await button(page, "Apply").click();
  await expect(page).toHaveURL(`/ui/jobs/${id}@default`);
  expect(await api(`/v1/job/${id}/submission?version=2`)).toMatchObject({ Source: edited, Variables: 'count = "0"\n' });
});

test("a terminal needs the CSRF token, survives a flood, and ends with its page", async ({ page, jobs }) => {
  await jobs.run("editor-terminal", shellJob("editor-terminal", "sleep 999"));
  const alloc = await jobs.running("editor-terminal");
  await open(page, "/ui/exec/editor-terminal/app/main");
  await expect(page).toHaveURL(`/ui/allocations/${alloc.ID}/terminal?task=main`);
  const refusal = await page.evaluate(() => new Promise((resolve) => {
    const socket = new WebSocket(`ws://${location.host}${location.pathname}/socket`);
    socket.onopen = () => socket.send(JSON.stringify({ csrf: "wrong", task: "main", command: "", cols: 80, rows: 24 }));
    socket.onmessage = ({ data }) => resolve(JSON.parse(data));
  }));
  expect(refusal.error).toContain("CSRF token");

  const screen = page.locator(".terminal-rows");
  await page.getByRole("textbox", { name: "Command" }).fill(`sh -c 'echo "<b>a  b"; exit 3'`);
  await button(page, "Connect").click();
  await expect(page.locator(".terminal-status")).toHaveText("Exited with code 3");
  expect(await screen.textContent()).toBe("<b>a  b");

  await page.getByRole("textbox", { name: "Command" }).fill("");
  await button(page, "Reconnect").click();
  await expect(screen).toContainText("#");
  await page.keyboard.type("yes\n");
  await expect(screen).toHaveText(/^y+$/);
  await page.keyboard.press("Control+c");
  await expect(screen).toContainText("#");
  await page.keyboard.type("sleep 4321\n");
  const processes = () => stead(["alloc", "exec", "-i=false", alloc.ID, "ps"]);
  await expect.poll(processes).toContain("sleep 4321");
  await page.close();
  await expect.poll(processes).not.toContain("sleep 4321");
});
