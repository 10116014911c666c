import { api, expect, shellJob, test } from "../fixtures.js";
import { open } from "../support/crawl.js";

const COUNT = 1000;
/** Limits for a debug build on a busy machine. The test prints the actual times. */
const MAX_RESPONSE_MS = 10_000;
const MAX_ELEMENTS = 3000;

/** Calls `request` for each job's ID, 50 at a time, so that the agent can batch its writes. */
async function forEachJob(request) {
  const ids = Array.from({ length: COUNT }, (_, number) => `many-${String(number).padStart(4, "0")}`).values();
  const work = async () => {
    for (const id of ids) await request(id);
  };
  await Promise.all(Array.from({ length: 50 }, work));
}

test("a list of 1,000 jobs stays responsive", async ({ page, cleanup }) => {
  const job = await api("/v1/jobs/parse", { JobHCL: shellJob("many", "true", { group: "count = 0" }) });
  cleanup(() => forEachJob((id) => api(`/v1/job/${id}?purge=true`, null, "DELETE")));
  await forEachJob((id) => api("/v1/jobs", { Job: { ...job, ID: id, Name: id } }));
  const names = page.locator("tbody .row-link");
  const times = [];
  const timed = async (name, step) => {
    const start = Date.now();
    await step();
    times.push(`${name} ${Date.now() - start} ms`);
    expect(Date.now() - start, name).toBeLessThan(MAX_RESPONSE_MS);
    expect(await page.locator("*").count(), name).toBeLessThan(MAX_ELEMENTS);
  };

  await timed("overview", () => open(page, "/ui/"));
  await timed("list", () => open(page, "/ui/jobs?q=many-"));
  await expect(page.locator(".pager")).toContainText(`1–50 of ${COUNT}`);
  await timed("next page", async () => {
    await page.getByRole("link", { name: "Next" }).click();
    await names.getByText("many-0050").waitFor();
  });
  await timed("search", async () => {
    await page.getByRole("searchbox").press("End");
    await page.keyboard.type("099");
    await names.getByText("many-0999").waitFor();
  });
  await expect(names).toHaveCount(10);
  await timed("live update", async () => {
    await api("/v1/jobs", { Job: { ...job, ID: "many-0999", Name: "many-0999", Stop: true } });
    await page.getByRole("row", { name: "many-0999" }).getByText("Stopped").waitFor();
  });
  await timed("jump", async () => {
    await page.keyboard.press("Control+k");
    await page.keyboard.type("many-0777\n");
    await page.waitForURL("/ui/jobs/many-0777@default");
  });
  console.log(`with ${COUNT} jobs: ${times.join(", ")}`);
});
