import { api, expect, test } from "../fixtures.js";
import { crawl, open, overflowOnPhone, violations } from "../support/crawl.js";
import { registerCsiVolume } from "../support/csi.js";
import { PAGES, routeOf } from "../support/routes.js";

/** Jobs whose pages differ in more than their text. */
const JOBS = ["wiki", "redis", "feed-reader", "photo-index", "offsite-sync", "checksum"];

test("every page is accessible in both themes, and fits a phone", async ({ page, jobs, cleanup }) => {
  test.slow();
  await registerCsiVolume({ jobs, cleanup });
  const alloc = await jobs.running("redis");
  const starts = [
    ...["/ui/", "/ui/login", "/ui/welcome", "/ui/evaluations", `/ui/allocations/${alloc.ID}`],
    ...JOBS.map((id) => `/ui/jobs/${id}@default`),
    "/ui/projects/recipes@default/versions",
  ];
  // These pages need a git server, so git.spec.js makes the same checks on them.
  const visited = new Set(["git/*", "git/*/deployments/*"]);
  for await (const url of crawl(page, starts)) {
    visited.add(routeOf(url));
    expect.soft(await violations(page), url).toEqual([]);
    expect.soft(await overflowOnPhone(page), url).toEqual([]);
  }
  expect(PAGES.filter((pattern) => !visited.has(pattern)), "pages that no link leads to").toEqual([]);
});

test("the page for a missing object is accessible", async ({ page, faults }) => {
  faults.allow(/status of 404/);
  expect((await open(page, "/ui/jobs/missing@default")).status()).toBe(404);
  await expect(page.getByRole("link", { name: "Go to the overview" })).toBeVisible();
  expect(await violations(page)).toEqual([]);
});

test("Nomad's paths lead to the matching pages", async ({ page }) => {
  const [alloc] = await api("/v1/job/prometheus/allocations?namespace=monitoring");
  const titles = {
    "/ui/jobs/prometheus@monitoring": "prometheus",
    "/ui/jobs/blog": "blog",
    [`/ui/allocations/${alloc.ID}`]: "prometheus",
    [`/ui/clients/${alloc.NodeID}`]: "atlas",
  };
  for (const [path, title] of Object.entries(titles)) {
    await page.goto(path);
    await expect(page.locator("#page-header")).toContainText(title);
  }
});

test("the first page transfers at most 100 kB with a cold cache", async ({ page, context }) => {
  const session = await context.newCDPSession(page);
  const sizes = [];
  session.on("Network.loadingFinished", (event) => sizes.push(event.encodedDataLength));
  await session.send("Network.enable");
  await session.send("Network.clearBrowserCache");
  await open(page, "/ui/");
  await expect(page.locator("main")).toContainText("prometheus");
  const requests = await page.evaluate(() => performance.getEntriesByType("resource").filter((it) => it.name.includes("/assets/")).length);
  await expect.poll(() => sizes.length).toBeGreaterThan(requests - 1);
  const total = sizes.reduce((sum, size) => sum + size);
  console.log(`the overview transfers ${total} bytes in ${sizes.length} responses`);
  expect(total).toBeGreaterThan(5000);
  expect(total).toBeLessThanOrEqual(100_000);
});
