import { api, expect, logIn, test } from "../fixtures.js";
import { crawl, open, overflowOnPhone } from "../support/crawl.js";
import { createHostileObjects, fields, NAMESPACE } from "../support/hostile.js";
import { routeOf } from "../support/routes.js";

test.use({ token: "none" });

/** Returns the elements that hostile text has created or changed, and all text of the page. */
function inspect() {
  const injected = "xss, [xss], [onerror], img[src=x], body script, [href^='javascript:' i]";
  const values = [...document.querySelectorAll("input, textarea")].map((input) => input.value);
  return {
    injected: [...document.querySelectorAll(injected)].map((element) => element.outerHTML.slice(0, 200)),
    text: [document.body.textContent, ...values].join("\n"),
  };
}

test("hostile text stays text on every page", async ({ page, context, jobs, cleanup }) => {
  test.slow();
  const { token, roleId, nodeId, jobIds } = await createHostileObjects({ jobs, cleanup });
  await logIn(context, token);
  const alloc = await jobs.running(jobIds[0], NAMESPACE);
  const failed = async () => (await api(`/v1/allocations?namespace=${NAMESPACE}`)).filter((it) => it.ClientStatus === "failed");
  await expect.poll(failed).toHaveLength(2);

  const unseen = new Map(fields);
  const check = async (url) => {
    const { injected, text } = await page.evaluate(inspect);
    expect.soft(injected, url).toEqual([]);
    expect.soft(await overflowOnPhone(page), url).toEqual([]);
    for (const [name, value] of unseen) if (text.includes(value)) unseen.delete(name);
  };

  const jobPages = jobIds.map((id) => `/ui/jobs/${encodeURIComponent(id)}@${NAMESPACE}`);
  const allocPage = `/ui/allocations/${alloc.ID}`;
  const starts = [
    ...["/ui/", "/ui/login", ...jobPages, allocPage, `${allocPage}/logs`, `${allocPage}/files`, `${allocPage}/terminal`],
    ...(await failed()).map((it) => `/ui/allocations/${it.ID}`),
    ...[`/ui/nodes/${nodeId}/attributes`, "/ui/access/policies/hostile", `/ui/access/roles/${roleId}`],
    `${jobPages[3]}/evaluations`,
    `${jobPages[0]}/definition`,
    `/ui/jobs?q=${encodeURIComponent(fields.get("group"))}`,
    "/ui/jobs",
  ];
  // Follows links to hostile files, to the first hostile object of each route, and to the lists.
  const keyOf = (url) => {
    const path = new URLSearchParams(url.split("?")[1]).get("path");
    if (path) return /^task[^/]*(\/local(\/dir.*)?)?$/.test(path) ? path : undefined;
    return url.includes(NAMESPACE) || !routeOf(url).includes("*") ? routeOf(url) : undefined;
  };
  for await (const url of crawl(page, starts, keyOf)) await check(url);

  await test.step("text that the script inserts", async () => {
    await open(page, `/ui/variables/var/hostile@${NAMESPACE}`);
    await page.getByRole("button", { name: "Show" }).click();
    await expect(page.locator("main")).toContainText("varValue");
    await check("variable");

    await page.keyboard.press("Control+k");
    await page.keyboard.insertText("xss");
    await expect(page.getByRole("option", { selected: true })).toContainText(fields.get("job"));
    await check("search");
    await page.keyboard.press("Enter");
    await page.waitForURL(/\/ui\/jobs\/job/);
    await expect(page.getByRole("heading", { level: 1 })).toHaveText(fields.get("job"));
    expect(await page.title()).toContain(fields.get("job"));

    await open(page, `${allocPage}/terminal`);
    await page.getByRole("button", { name: "Connect", exact: true }).click();
    await page.keyboard.type('echo "$LOG"\n');
    await expect(page.locator(".terminal-rows")).toContainText(fields.get("log"));
    await check("terminal");

    await open(page, jobPages[0]);
    await page.getByRole("button", { name: "Stop" }).click();
    await expect(page.getByRole("dialog")).toContainText(fields.get("job"));
    await check("confirmation");
    await page.locator("#confirm-button").click();
    await expect(page.locator("#toasts")).toContainText(fields.get("job"));
    await expect(page.locator(".title .badge")).toHaveText("Stopped");
    await check("live update");
  });

  expect([...unseen.keys()], "fields that no page showed verbatim").toEqual([]);
});
