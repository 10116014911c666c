// The overview, the job list, and the actions on a job's pages.

import { api, expect, shellJob, test } from "../fixtures.js";

/** Clicks a button, and accepts its confirmation. */
async function confirm(scope, name) {
  await scope.getByRole("button", { name, exact: true }).click();
  await (scope.page?.() ?? scope).locator("#confirm-button").click();
}

const badge = (page) => page.locator(".title .badge");

test("the overview gives a crash's cause, and the list finds the job", async ({ page, jobs }) => {
  const group = `restart {\n attempts = 0\n }\n reschedule {\n attempts = 0\n unlimited = false\n }`;
  await jobs.run("jobs-crash", shellJob("jobs-crash", "echo 'no <b>database</b>' >&2; exit 3", { group }));
  await page.goto("/ui/");
  const problem = page.locator(".problem", { hasText: "jobs-crash" });
  await expect(problem).toContainText("exited with code 3");
  await expect(problem.locator("pre")).toHaveText("no <b>database</b>");
  await problem.getByRole("button", { name: "Try again" }).click();
  await expect.poll(async () => (await api("/v1/job/jobs-crash/allocations")).length).toBe(2);
  expect((await api("/v1/job/jobs-crash")).Version).toBe(0);

  await page.goto("/ui/jobs?health=problems");
  await page.getByRole("searchbox").fill("JOBS-cr");
  await expect(page.locator("tbody .row-link")).toHaveText(["jobs-crash"]);
});

test("scales, restarts, promotes, stops, starts and purges a service", async ({ page, jobs }) => {
  const hcl = (script) => shellJob("jobs-web", script, { group: "update {\n canary = 1\n }" });
  await jobs.run("jobs-web", hcl("sleep 999"));
  await page.goto("/ui/jobs/jobs-web?namespace=default");
  await expect(badge(page)).toHaveText("Healthy");

  await confirm(page, "Restart");
  const restarts = async () => (await api("/v1/job/jobs-web/allocations"))[0].TaskStates.main.Restarts;
  await expect.poll(restarts).toBe(1);
  await expect(badge(page)).toHaveText("Healthy");

  await jobs.run("jobs-web", hcl("sleep 998"));
  await expect(badge(page)).toHaveText("Needs promotion");
  await confirm(page, "Promote");
  await expect(badge(page)).toHaveText("Healthy");

  await page.getByRole("button", { name: "Scale" }).click();
  await page.getByRole("spinbutton", { name: "Count" }).fill("0");
  await page.keyboard.press("Enter");
  await expect(badge(page)).toHaveText("Scaled to 0");

  await confirm(page, "Stop");
  await page.getByRole("button", { name: "Start" }).click();
  await expect(badge(page)).toHaveText("Scaled to 0");
  await confirm(page, "Stop");
  await confirm(page, "Purge");
  await expect(page).toHaveURL(/\/ui\/jobs$/);
  await expect(api("/v1/job/jobs-web")).rejects.toThrow("404");
});

test("dispatches a run with metadata and a payload", async ({ page, jobs }) => {
  const job = `type = "batch"\n parameterized {\n meta_required = ["who"]\n }`;
  const script = 'test "$NOMAD_META_who $(cat /local/in)" = "me ä&b"';
  const hcl = shellJob("jobs-task", script, { job, task: 'dispatch_payload { file = "in" }' });
  await jobs.run("jobs-task", hcl.replace(/update \{[^}]*\}/, ""));
  await page.goto("/ui/jobs/jobs-task@default/dispatch");
  await page.getByLabel("who").fill("me");
  await page.getByLabel("Payload").fill("ä&b");
  await page.getByRole("button", { name: "Start the run" }).click();
  await expect(badge(page)).toHaveText("Completed");
  await page.getByRole("navigation", { name: "Breadcrumbs" }).getByText("jobs-task").click();
  await expect(page.getByRole("group", { name: "Runs" })).toContainText("Succeeded");
});

test("Nomad's paths lead to the matching pages", async ({ context }) => {
  const deployment = await api("/v1/job/blog/deployment");
  for (const [path, target] of [
    ["jobs/blog@default/web", "/ui/jobs/blog@default/allocations?group=web"],
    ["jobs/prometheus/clients?namespace=monitoring", "/ui/jobs/prometheus@monitoring/allocations"],
    [`deployments/${deployment.ID}`, "/ui/jobs/blog@default/deployments"],
  ]) {
    const response = await context.request.get(`/ui/${path}`);
    expect([response.status(), response.url()]).toEqual([200, expect.stringContaining(target)]);
  }
});
