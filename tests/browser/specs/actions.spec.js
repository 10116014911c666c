// The Actions tab of a job.

import { api, expect, logIn, secretOf, shellJob, test } from "../fixtures.js";
import { open } from "../support/crawl.js";

const task = `
  action "count" {
    command = "sh"
    args    = ["-c", "echo x >>/local/runs; echo run $(wc -l </local/runs) of copy $NOMAD_ALLOC_INDEX '<b>'; exit 3"]
  }
  action "wait" {
    command = "sleep"
    args    = ["999"]
  }`;

test("an action runs in the chosen allocation, only after a confirmation", async ({ page, context, jobs }, info) => {
  await jobs.run("chores", shellJob("chores", "sleep 999", { group: "count = 2", task }));
  await open(page, "/ui/jobs/chores@default");
  await page.getByRole("link", { name: "Actions" }).click();
  const choice = page.getByLabel("Allocation for count");
  await expect(choice.locator("option")).toHaveCount(2);
  await open(page, page.url());
  const second = (await api("/v1/job/chores/allocations")).find(({ Name }) => Name.endsWith("[1]"));
  await choice.selectOption(second.ID);

  const [run, status] = [page.getByRole("button", { name: "Run count" }), page.locator(".terminal-status")];
  await run.first().click();
  await page.locator("#confirm").getByRole("button", { name: "Cancel" }).click();
  await expect(status).toHaveText("No action is running");
  await run.first().click();
  await page.locator("#confirm-button").click();
  await expect(status).toHaveText(`“count” in ${second.ID.slice(0, 8)} exited with code 3`);
  // Neither the visits nor the canceled attempt have run it.
  await expect(page.locator(".terminal-rows")).toContainText("run 1 of copy 1 <b>");
  await page.screenshot({ path: info.outputPath("actions.png") });

  await page.getByRole("button", { name: "Run wait" }).click();
  await page.locator("#confirm-button").click();
  await expect(status).toContainText(/Connecting|Running “wait”/);
  await page.locator("#terminal-disconnect").click();
  await expect(status).toContainText("Stopped “wait”");

  await logIn(context, secretOf("readonly"));
  await open(page, page.url());
  await expect(run.first()).toBeDisabled();
  const messages = await page.evaluate((allocation) => {
    const socket = new WebSocket(`ws://${location.host}${location.pathname}/socket`);
    const csrf = document.querySelector("meta[name=csrf-token]").content;
    const start = { csrf, key: localStorage.getItem("stead-origin-key"), cols: 80, rows: 24 };
    const received = [];
    socket.onopen = () => socket.send(JSON.stringify({ ...start, allocation, task: "main", action: "count" }));
    socket.onmessage = ({ data }) => received.push(JSON.parse(data));
    return new Promise((resolve) => (socket.onclose = () => resolve(received)));
  }, second.ID);
  expect(messages).toEqual([{ error: expect.stringMatching(/role Operator/) }]);
});
