import { expect, shellJob, stead, test } from "../fixtures.js";
import { restartAgent } from "../support/cluster.js";
import { open } from "../support/crawl.js";

// Restarting a cluster that others use, such as a demo, would disturb them.
test.skip(Boolean(process.env.STEAD_UI_URL), "needs the agent's own UI");

test("pages, logs and the login survive a restart of the agent", async ({ page, context, jobs, faults }) => {
  faults.allow(/net::ERR_(CONNECTION_REFUSED|CONNECTION_RESET|INCOMPLETE_CHUNKED_ENCODING|EMPTY_RESPONSE)/);
  await jobs.run("counter", shellJob("counter", "n=0; while sleep 0.2; do n=$((n + 1)); echo tick $n; done"));
  const alloc = await jobs.running("counter");
  const [logs, terminal] = [await context.newPage(), await context.newPage()];
  const count = async () => Number((await logs.locator("#log-count").textContent()).replace(/\D/g, ""));
  await open(page, "/ui/jobs");
  await open(logs, `/ui/allocations/${alloc.ID}/logs`);
  await open(terminal, `/ui/allocations/${alloc.ID}/terminal`);
  await terminal.getByRole("button", { name: "Connect", exact: true }).click();
  await expect(terminal.locator(".terminal-status")).toContainText("Connected");
  await expect.poll(count).toBeGreaterThan(0);
  await page.getByRole("searchbox").fill("after-restart");
  await expect(page.getByText("No app matches")).toBeVisible();

  let before;
  await restartAgent(async () => {
    await expect(page.locator("#connection")).toContainText("Reconnecting");
    await expect(logs.locator("#log-state")).toHaveText("Reconnecting");
    await expect(terminal.getByRole("button", { name: "Reconnect" })).toBeVisible();
    before = await count();
  });

  await jobs.run("after-restart", shellJob("after-restart", "true", { group: "count = 0" }));
  await expect(page.locator("tbody .row-link")).toHaveText(["after-restart"]);
  await expect(page.locator("#connection")).toBeEmpty();

  // A lost or a repeated line would make the count differ from the last line's number.
  await expect.poll(count).toBeGreaterThan(before + 2);
  await expect(logs.locator("#log-state")).toHaveText("Live");
  const lastLine = () => [document.querySelector("#log-count"), document.querySelector(".log-row:last-child")].map((it) => it.textContent);
  await expect(async () => {
    const [total, last] = await logs.evaluate(lastLine);
    expect(last).toBe(`tick ${total.replace(/\D/g, "")}`);
  }).toPass({ timeout: 45_000 });

  await terminal.getByRole("button", { name: "Reconnect" }).click();
  await terminal.keyboard.type("echo $((6 * 7))\n");
  await expect(terminal.locator(".terminal-rows")).toContainText("42");

  // The page's CSRF token is still valid too.
  await logs.getByRole("button", { name: "Log out" }).click();
  await logs.waitForURL("/ui/login");
  expect(await stead(["alloc", "status", "-t", "{{.TaskStates.main.Restarts}}", alloc.ID])).toMatch(/^0\s*$/);
});
