// A project from the pasted file to its deletion.

import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";

import { api, expect, logIn, post, secretOf, stead, test } from "../fixtures.js";
import { loadBusybox } from "../support/cluster.js";
import { open, ready } from "../support/crawl.js";
import { serveDns } from "../support/dns.js";
import { check, confirmRisks, settled } from "../support/steps.js";

const [NAME, HOST] = ["shop", "shop.example.com"];
const [PAGE, API] = [`/ui/projects/${NAME}@default`, `/v1/project/${NAME}`];
const FILE = `# The shop <img src=x>
services:
  web:
    image: busybox:1.35
    command: sh -c "echo serving; exec httpd -f -p 80"
    stop_signal: SIGKILL
    environment:
      PASSWORD: \${PASSWORD}
      GREETING: \${GREETING}
      ADMIN_PASSWORD: literal-orchid
    ports: ["18098:80"]
    volumes: ["./data:/data"]
  worker:
    image: busybox:1.35
    command: sleep 9999
    stop_signal: SIGKILL
`;

const definition = async () => (await api(`${API}?reveal=true`)).Definition;

/** Returns the output of a command in the service `web`, or its error. */
const inWeb = (...command) => stead(["alloc", "exec", "-i=false", "-group", "web", "-job", NAME, ...command]).catch(String);

test("a project from a directory shows its file read-only", async ({ page, context, cleanup }) => {
  await loadBusybox();
  const directory = mkdtempSync(`${tmpdir()}/project-`);
  cleanup(() => rmSync(directory, { recursive: true }));
  const source = "# On disk\nservices:\n  app: {image: 'busybox:1.35', command: sleep 999, stop_signal: SIGKILL}\n";
  writeFileSync(`${directory}/docker-compose.yml`, source);
  await stead(["compose", "-p", "on-disk", "-f", `${directory}/docker-compose.yml`, "up", "-d"]);
  cleanup(() => api("/v1/project/on-disk", null, "DELETE"));
  await open(page, "/ui/jobs/on-disk@default/edit");
  await expect(page.locator(".source")).toContainText("# On disk");
  await expect(page.locator("main .notice")).toContainText(directory);
  await expect(page.locator("textarea")).toHaveCount(0);
  await check(page, "directory");
  const { error } = await (await post(context, "/ui/jobs/compose", { name: "on-disk", source })).json();
  expect(error).toContain(directory);
});

test("a project is set up to sleep, and woken", async ({ page, cleanup }) => {
  test.slow();
  await loadBusybox();
  const directory = mkdtempSync(`${tmpdir()}/project-`);
  cleanup(() => rmSync(directory, { recursive: true }));
  writeFileSync(`${directory}/compose.yaml`, "services:\n  web: {image: 'busybox:1.35', command: httpd -f, stop_signal: SIGKILL}\n");
  await stead(["project", "apply", "-yes", "wiki", `${directory}/compose.yaml`]);
  cleanup(() => api("/v1/project/wiki", null, "DELETE"));
  await stead(["project", "domain", "-yes", "wiki", "web:80=wiki.internal"]);
  const button = (name) => page.getByRole("button", { name, exact: true });
  const header = page.locator("#page-header");
  await open(page, "/ui/projects/wiki@default/settings");
  await button("Set up").click();
  await page.getByLabel("Paths of monitors").fill("/health");
  await check(page, "sleep-form");
  await button("Plan").click();
  await button("Apply").click();
  await expect(page.locator("#sleep")).toContainText("sleeps after 15m");
  await expect(header).toContainText("Healthy", { timeout: 60_000 });
  await button("Sleep now").click();
  await expect(header).toContainText("Sleeping", { timeout: 60_000 });
  await check(page, "sleeping");
  await button("Wake").click();
  await expect(header).toContainText("Healthy", { timeout: 60_000 });
});

test("a project is managed in the browser", async ({ page, context, cleanup }) => {
  test.setTimeout(480_000);
  await loadBusybox();
  const records = await serveDns(cleanup);
  const exists = async () => (await api("/v1/projects")).some(({ Name }) => Name === NAME);
  cleanup(async () => (await exists()) && api(`${API}?volumes=trash`, null, "DELETE"));
  const button = (name, scope = page) => scope.getByRole("button", { name, exact: true });
  const [main, plan, dialog, header] = ["main", "#plan", "dialog[open]", "#page-header"].map((it) => page.locator(it));
  const source = page.getByRole("textbox", { name: "Compose file" });
  const follow = (control) => Promise.all([page.waitForEvent("load"), control.click()]).then(() => ready(page));
  const tab = (name) => follow(header.getByRole("link", { name, exact: true }));
  const apply = () => confirmRisks(page).then(follow).then(() => settled(page));
  const confirmed = (control) => control.click().then(() => page.locator("#confirm-button").click());

  await test.step("is pasted with a plain domain", async () => {
    await open(page, "/ui/apps/new");
    await check(page, "add");
    await follow(main.getByRole("link", { name: "Compose file" }));
    await source.fill(FILE);
    await page.getByText("Paste a .env file").click();
    await page.getByLabel("Values of .env").fill("PASSWORD=tiger-lily\nKEPT=1\nOLD=2");
    await page.getByLabel("App name").fill(NAME);
    await page.getByLabel("Domain").fill("shop.internal");
    await button("Plan").click();
    await expect(plan).toContainText("https://shop.internal");
    await check(page, "paste");
    await apply();
    await expect(header.locator(".badge")).toHaveText("Healthy");
    await expect(main).toContainText("1 missing value");
    await expect(page.locator("#usage-memory .graph-value")).toContainText("iB");
    await expect(main).not.toContainText(/route_|stead_|iB limit/);
    await check(page, "overview");
    await tab("Logs");
    await expect(page.getByRole("log")).toContainText("serving");
  });

  await test.step("changes, adds and deletes values, and keeps the others", async () => {
    await tab("Environment");
    expect(await page.content()).not.toContain("tiger-lily");
    await button("Show and edit PASSWORD").click();
    await expect(page.getByLabel("Value of PASSWORD")).toHaveValue("tiger-lily");
    await page.getByLabel("Value of PASSWORD").fill("new $ecret");
    await page.getByLabel("Value of GREETING").fill("hello");
    await page.getByLabel("Delete OLD").check();
    await api(API, { SetValues: { KEPT: "concurrent" } }, "PUT");
    await button("Plan").click();
    await expect(plan).toContainText("Value OLD delete");
    await check(page, "environment");
    await apply();
    expect((await definition()).Values).toEqual({ PASSWORD: "new $ecret", GREETING: "hello", KEPT: "concurrent" });
    await expect.poll(() => inWeb("env")).toContain("PASSWORD=new $ecret");
  });

  await test.step("refuses to overwrite a concurrent change, and keeps the text", async () => {
    await tab("Compose");
    await expect(source).toHaveValue(FILE);
    await source.fill(FILE.replace("stop_signal", "stop_singal"));
    await button("Plan").click();
    await expect(button("Line 6")).toBeVisible();
    const mine = FILE.replace("9999", "8888");
    await source.fill(mine);
    await button("Plan").click();
    await expect(plan).toContainText("Service worker update");
    await check(page, "compose");
    await api(API, { SetFiles: { "compose.yaml": `${FILE}# theirs\n` } }, "PUT");
    await button("Apply").click();
    await expect(plan).toContainText(/changed while you were editing.*# theirs/s);
    await expect(source).toHaveValue(mine);
    await button("Plan with my text anyway").click();
    await apply();
    expect((await definition()).Files).toEqual({ "compose.yaml": mine });
  });

  await test.step("adds and deletes another file", async () => {
    await tab("Compose");
    await button("Add a file").click();
    await dialog.getByLabel("Path").fill("conf/app.ini");
    await follow(button("Continue"));
    await page.getByRole("textbox", { name: "conf/app.ini" }).fill("a=1");
    await button("Plan").click();
    await apply();
    await tab("Compose");
    await follow(page.getByRole("link", { name: "conf/app.ini" }));
    await button("Delete this file").click();
    await apply();
    expect(Object.keys((await definition()).Files)).toEqual(["compose.yaml"]);
  });

  await test.step("changes its domain and public ports, and checks DNS", async () => {
    await tab("Domains");
    await button("Add a domain").click();
    await dialog.getByLabel("Domain").fill("not a name");
    await button("Plan").click();
    await expect(dialog).toContainText("is not a domain");
    await dialog.getByLabel("Domain").fill(HOST);
    await button("Plan").click();
    await apply();
    const row = page.getByRole("row").filter({ hasText: HOST });
    await expect(row).toContainText(/No record.*203\.0\.113\.10.*Valid/);
    await check(page, "domains");
    for (const [address, state] of [["198.51.100.7", "Other address"], ["203.0.113.10", "Points here"]]) {
      records.set(HOST, address);
      await button("Check again").click();
      await expect(row).toContainText(state);
    }
    await expect(api("/v1/ingress/dns?name=other.example.com")).rejects.toThrow("404");
    await button("Remove", page.getByRole("row").filter({ hasText: "shop.internal" })).click();
    await apply();
    await button("Make a port public").click();
    await dialog.getByLabel("Port").fill("18098");
    await button("Plan").click();
    await confirmRisks(page);
    await api(API, { SetValues: { KEPT: "again" } }, "PUT");
    await button("Apply").click();
    await expect(dialog).toContainText("Nothing was applied");
    await apply();
    expect(await definition()).toMatchObject({ Domains: [`web:80=${HOST}`], Public: ["web:18098"] });
  });

  await test.step("returns its text and values together", async () => {
    await tab("History");
    await follow(page.getByRole("link", { name: "Version 4" }));
    await expect(page.locator("#changes ins")).toHaveText("# theirs");
    await check(page, "history");
    await button("Undo to here", page.locator("#version-1")).click();
    await expect(dialog).toContainText("Value PASSWORD update");
    await expect(dialog).not.toContainText("Public port web:18098 delete");
    await dialog.getByLabel("old domains").check();
    await button("Update the plan").click();
    await expect(dialog).toContainText("Public port web:18098 delete");
    await apply();
    expect(await definition()).toMatchObject({ Files: { "compose.yaml": FILE }, Public: [] });
    await expect.poll(() => inWeb("env")).toContain("PASSWORD=tiger-lily");
    await expect(header.locator(".badge")).toHaveText("Healthy");
  });

  await test.step("confirms a risk, and undoes new code together with its data", async () => {
    await tab("Compose");
    await source.fill(FILE.replace("./data:", "./other:"));
    await button("Plan").click();
    await expect(plan.locator("input[name=risk]:invalid")).toHaveCount(1);
    await check(page, "risk");
    await expect(await confirmRisks(page)).toBeEnabled();
    await source.fill(FILE.replace("echo serving", "touch /data/migrated"));
    await button("Plan").click();
    await expect(plan).toContainText(/A snapshot of .*New code starts in web/);
    await apply();
    await expect.poll(() => inWeb("ls", "/data")).toBe("migrated\n");
    await tab("History");
    await button("Undo the last change").click();
    await expect(dialog).toContainText("Newer data is lost");
    await check(page, "undo");
    await apply();
    expect((await definition()).Files).toEqual({ "compose.yaml": FILE });
    await expect.poll(() => inWeb("ls", "/data")).toBe("");
  });

  await test.step("shows a viewer no secret and no enabled control", async () => {
    await api("/v1/acl/policy/shop-viewer", { Name: "shop-viewer", Rules: 'namespace "*" { policy = "read" }' });
    cleanup(() => api("/v1/acl/policy/shop-viewer", null, "DELETE"));
    const token = await api("/v1/acl/token", { Type: "client", Policies: ["shop-viewer"] });
    cleanup(() => api(`/v1/acl/token/${token.AccessorID}`, null, "DELETE"));
    await page.goto("about:blank");
    await logIn(context, token.SecretID);
    for (const url of ["/ui/", ...["", "/compose", "/environment", "/domains", "/versions?version=1"].map((it) => PAGE + it)]) {
      await open(page, url);
      expect(await page.content(), url).not.toMatch(/tiger-lily|literal-orchid|Add an app/);
      await expect(main.locator(":is(form[method=post] button, [data-open]):enabled"), url).toHaveCount(0);
    }
    await page.goto("about:blank");
    await logIn(context, secretOf("management"));
    await open(page, `/ui/variables/var/nomad/jobs/${NAME}/web@default`);
    await expect(main).toContainText("belongs to the app");
    await expect(main).not.toContainText("stead_salt");
  });

  await test.step("restarts, stops, starts without its job, and is deleted", async () => {
    await open(page, PAGE);
    await inWeb("touch", "/data/kept");
    await confirmed(button("Restart", page.locator("#services li").filter({ hasText: "worker" })));
    await expect(page.locator("#toasts")).toContainText("Restarting worker");
    await confirmed(button("Restart", header));
    await expect(page.locator("#toasts")).toContainText("Restarting “shop”");
    await confirmed(button("Stop"));
    await expect(page.locator("#services .badge")).toHaveText(["Stopped", "Stopped"]);
    await api(`/v1/job/${NAME}?purge=true`, null, "DELETE");
    expect(await (await page.request.get(`/ui/search?q=${NAME}`)).text()).toContain(PAGE);
    await open(page, "/ui/");
    await check(page, "stopped");
    await follow(page.locator("#apps").getByRole("link", { name: NAME, exact: true }));
    await button("Start").click();
    await expect.poll(() => inWeb("ls", "/data")).toBe("kept\n");
    await tab("Settings");
    await button("Delete").click();
    await expect(dialog.getByLabel("Keep the volumes")).toBeChecked();
    await dialog.getByLabel("Move the volumes to the trash").check();
    await follow(button("Delete", dialog));
    expect(await exists()).toBe(false);
  });
});
