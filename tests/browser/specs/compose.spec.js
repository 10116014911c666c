// A pasted compose file.

import { api, expect, stead, test } from "../fixtures.js";
import { ready } from "../support/crawl.js";

const FILE = `services:
  app:
    image: busybox:1.35
    command: sleep 999
    stop_signal: SIGKILL
    environment:
      PASSWORD: \${PASSWORD:?required}
    ports: ["18099:80"]
`;

test("a pasted compose file is checked, planned and applied", async ({ page, jobs, cleanup }) => {
  const id = "pasted";
  cleanup(() => api(`/v1/project/${id}?volumes=trash`, null, "DELETE"));
  await page.goto("/ui/jobs/run");
  await page.getByRole("link", { name: "Paste a compose file instead" }).click();
  await page.waitForURL("/ui/jobs/compose");
  await ready(page);
  const source = page.getByRole("textbox", { name: "Compose file" });
  const button = (name) => page.getByRole("button", { name, exact: true });
  const plan = page.locator("#plan");
  const planned = async (text) => {
    await source.fill(text);
    await button("Plan").click();
  };

  await planned(FILE);
  await plan.getByRole("button", { name: "Line 7" }).click();
  await expect(page.locator(".editor-lines .bad.current")).toContainText("PASSWORD");
  await page.getByText("Paste a .env file").click();
  await page.getByRole("textbox", { name: "Values of .env" }).fill("PASSWORD=tiger-lily");
  await planned(FILE);
  await expect(page.locator(".form-error")).toContainText("Enter an app name");
  await page.getByLabel("App name").fill(id);

  // The file exists on the agent's host.
  await planned(`${FILE}    env_file: /etc/os-release\n`);
  await expect(plan).toContainText("/etc/os-release");
  await expect(button("Apply")).toHaveCount(0);

  await page.getByLabel("Domain").fill("app=pasted.home.arpa");
  await planned(FILE);
  await expect(plan).toContainText("https://pasted.home.arpa");
  await page.getByLabel("Domain").fill("");
  await expect(button("Apply")).toBeDisabled();
  await button("Plan").click();
  await expect(plan).not.toContainText("pasted.home.arpa");
  await expect(plan).toContainText(`Create ${id}`);
  await expect(plan).toContainText("this host and private networks");
  await expect(plan).not.toContainText("tiger-lily");
  await button("Apply").click();
  await expect(page).toHaveURL(`/ui/projects/${id}@default`);

  const alloc = await jobs.running(id);
  expect(await stead(["alloc", "exec", "-i=false", alloc.ID, "env"])).toContain("PASSWORD=tiger-lily");
  expect(JSON.stringify(await api(`/v1/job/${id}`))).not.toContain("tiger-lily");
});
