// An owner's tasks on a host where only `stead setup -ui-host` has run. The tests have no token and no CLI: they follow links from
// the overview, and observe the apps as a visitor does. Each continues from the previous one, also in a later run:
//
//   bash hosts.sh up /tmp/hosts ../../target/debug/stead
//   bash hosts.sh exec /tmp/hosts npx playwright test --grep newcomer

import { spawn } from "node:child_process";
import { randomBytes } from "node:crypto";
import { existsSync, readFileSync, writeFileSync } from "node:fs";

import { expect, test } from "../fixtures.js";
import { run } from "../support/cluster.js";
import { crawl, open, ready } from "../support/crawl.js";
import { startReceiver } from "../support/receiver.js";
import { startRegistry } from "../support/registry.js";
import { routeOf } from "../support/routes.js";
import { accept, check, confirmRisks, download, PASSWORD, settled } from "../support/steps.js";
import { jargon } from "../support/words.js";

const DIR = process.env.STEAD_CLUSTER_DIR;
const SESSION = `${DIR}/session.json`;
const OUTSIDE = "203.0.113.1";
const MAX_CLICKS = 12;
const SLOW = { timeout: 120_000 };
const IMAGE = `${OUTSIDE}:5055/notes:1.0`;
const SHOP = `# My shop
services:
  web:
    image: ${IMAGE}
    command:
      - /busybox
      - sh
      - -ec
      - |
        /busybox mkdir -p /bin /www; /busybox --install -s /bin
        [ "$$GREETING" != wrong ] || { echo "cannot read the greeting" >&2; exit 3; }
        echo "$$GREETING, visitor" >/www/index.html
        echo "$$BUILD" >/www/build
        cat /proc/sys/kernel/random/uuid >/www/run
        ln -sfn /orders /www/orders
        echo opening; sleep 0.5; echo "low stock" >&2; sleep 0.5; echo open
        exec httpd -f -h /www
    environment:
      GREETING: \${GREETING}
    restart: unless-stopped
    stop_signal: SIGKILL
    expose: [80]
    volumes: [orders:/orders]
    x-stead-auto-update-observe: 1s
  migrate:
    image: ${IMAGE.replace("notes:1.0", "tools")}
    command: /busybox true
volumes:
  orders:
`;

test.describe.configure({ mode: "serial", timeout: 360_000 });
test.use({
  baseURL: "https://stead.example.com",
  token: "none",
  // Chromium does not know Pebble's root. `visit` verifies the certificates.
  ignoreHTTPSErrors: true,
  storageState: ({}, use) => use(existsSync(SESSION) ? SESSION : undefined),
});

let page, hub, registry, privateRegistry;
test.beforeAll(async () => {
  registry = await startRegistry(OUTSIDE);
  registry.push("1.0");
  const [key, cert] = ["key", "pem"].map((it) => readFileSync(`${DIR}/listener.${it}`));
  hub = await startRegistry(OUTSIDE, { port: 443, tls: { key, cert } });
  hub.load(`${DIR}/ntfy.tar`);
  privateRegistry = await startRegistry(OUTSIDE, { port: 5056, login: "anna:tulip" });
});
test.afterAll(() => [hub, registry, privateRegistry].forEach((it) => it.close()));
test.beforeEach(({ page: opened }) => (page = opened));
test.afterEach(({ context }) => context.storageState({ path: SESSION }));

const main = () => page.locator("main");
const header = () => page.locator("#page-header");
const dialog = () => page.locator("dialog[open]");
const button = (name, scope = page) => scope.getByRole("button", { name, exact: true });
const link = (name, scope = main()) => scope.getByRole("link", { name }).first();
const follow = (control) => Promise.all([page.waitForEvent("load"), control.click()]).then(() => ready(page));
const confirmed = (control) => control.click().then(() => page.locator("#confirm-button").click());
const tab = (name) => follow(link(name, header()));
const hasState = (state) => expect(header().locator(".badge")).toHaveText(state, SLOW);

/** Checks the layout, the accessibility and the words of the open page. */
async function inspect(name) {
  expect.soft(await jargon(page), `words of ${name}`).toEqual([]);
  await check(page, name);
}

/** Checks the words of the lists that show an app, and of each page that its own page leads to. Ends on its own page. */
async function readPagesOf(app) {
  const [home, read] = [`/ui/projects/${app}@default`, []];
  const keyOf = (url) => (url.startsWith(home) ? routeOf(url) : undefined);
  for await (const url of crawl(page, ["/ui/", "/ui/jobs", "/ui/alerts", "/ui/updates", home], keyOf)) {
    expect.soft(await jargon(page), `words of ${url}`).toEqual([]);
    read.push(url);
  }
  expect(read).toEqual(expect.arrayContaining([`${home}/settings`, `${home}/events`]));
  await open(page, home);
}

/** Follows a link of the menu, which a phone hides behind a button. */
async function menu(name) {
  if (await button("Menu").isVisible()) await button("Menu").click();
  const entry = page.locator("#menu a").filter({ hasText: name });
  if (await entry.isHidden()) await page.locator("#menu summary").click();
  await follow(entry);
}

/** Opens the overview, and follows the links with these names. */
async function go(...names) {
  await open(page, "/ui/");
  if (names.length > 0 && (await page.locator("#menu a").filter({ hasText: names[0] }).count())) await menu(names.shift());
  for (const name of names) await follow(link(name));
}

const apply = () => confirmRisks(page).then(follow).then(() => settled(page));

/** Asks for a plan with `control`, and applies it. The plan must have the `text`, and no warning. */
async function planAndApply(name, text, control = button("Plan")) {
  await control.click();
  await expect(button("Apply")).toBeVisible();
  expect.soft(await main().textContent()).toMatch(text);
  expect.soft(await main().textContent()).not.toMatch(/\d warning/);
  await inspect(name);
  await apply();
}

/** Requests a page of a subdomain over verified HTTPS. Resolves to the text, an error status, or the code of a failure. */
function visit(name, path = "", options = {}) {
  return fetch(`https://${name}.example.com/${path}`, { ...options, signal: AbortSignal.timeout(10_000) }).then(
    async (response) => (response.ok ? (await response.text()).trim() : `${response.status}`),
    (error) => error.cause?.code ?? error.name,
  );
}

const served = (...request) => expect.poll(() => visit(...request), SLOW);

async function setGreeting(value) {
  await go("shop", "Environment");
  await button("Show and edit GREETING").click();
  await expect(page.getByLabel("Value of GREETING")).not.toHaveValue("");
  await page.getByLabel("Value of GREETING").fill(value);
  await planAndApply("environment", "Service web update, restarts");
}

async function writeOrder(text) {
  await go("shop");
  await follow(link("Shell", page.locator("#services li").filter({ hasText: "web" })));
  await expect(page.locator(".terminal-rows")).toContainText("#");
  await page.keyboard.type(`echo ${text} >/orders/1.txt\n`);
  await served("store", "orders/1.txt").toBe(text);
}

/** Serves a new repository during a test. `commit(message, files)` also pushes. */
async function repository(name, cleanup) {
  const [url, work] = [`git://${OUTSIDE}/${name}.git`, `${DIR}/${name}`];
  const daemon = spawn("git", ["daemon", "--reuseaddr", "--export-all", "--enable=receive-pack", `--base-path=${DIR}`], { stdio: "ignore" });
  cleanup(() => daemon.kill());
  const git = (...words) => run("git", ["-C", work, "-c", "user.name=Anna", "-c", "user.email=anna@example.com", ...words]);
  await run("git", ["init", "-b", "main", work]);
  await git("init", "-b", "main", "--bare", `${work}.git`);
  await expect(() => git("ls-remote", url)).toPass(SLOW);
  const commit = async (message, files) => {
    for (const [path, text] of Object.entries(files)) writeFileSync(`${work}/${path}`, text);
    for (const words of [["add", "."], ["commit", "-m", message], ["push", url, "main"]]) await git(...words);
  };
  return { url, commit };
}

test(`a newcomer has a catalog app on HTTPS with a tested backup after at most ${MAX_CLICKS} clicks`, async ({ context }) => {
  await context.addInitScript(() => {
    addEventListener("pointerdown", () => (sessionStorage.clicks = Number(sessionStorage.clicks ?? 0) + 1), true);
  });
  // A field without the focus costs a click too.
  const type = async (label, text) => {
    const field = page.getByLabel(label);
    if (!(await field.evaluate((it) => it === document.activeElement))) await field.click();
    await field.fill(text);
  };
  expect(await visit("stead", "ui/welcome")).toContain("Create account");
  await open(page, readFileSync(`${DIR}/setup.txt`, "utf8").match(/https:\S+#link=\w+/)[0]);
  await type("Name", "owner");
  await page.keyboard.press("Tab");
  await type("Password", PASSWORD);
  await inspect("welcome");
  await follow(button("Create account"));
  await inspect("first-overview");
  await follow(link("Catalog"));
  await inspect("catalog");
  await follow(link("ntfy"));
  await expect(page.getByLabel("Domain")).toHaveValue("ntfy.example.com");
  await inspect("install");
  await follow(button("Install"));
  await served("ntfy", "v1/health").toBe('{"healthy":true}');
  await hasState("Healthy");
  await inspect("installed");

  await follow(link("stead", page));
  await follow(link("Set up backups"));
  await inspect("backup-form");
  await follow(link("Directory"));
  await type("Directory", "/srv/backups");
  await button("Test and continue").click();
  expect(await download(page, "Download")).toContain(await page.locator("#recovery-key code").textContent());
  await inspect("recovery-key");
  await follow(button("I saved the key: turn on backups"));
  await button("Back up and test a restore").click();
  await expect(main()).toContainText(/Restored and verified.*[1-9]\d* files/, SLOW);
  await inspect("tested");
  const clicks = await page.evaluate(() => Number(sessionStorage.clicks));
  console.log(`${clicks} clicks`);
  expect(clicks).toBeLessThanOrEqual(MAX_CLICKS);
});

test("logs in to the catalog app with the password that its page shows", async () => {
  await readPagesOf("ntfy");
  await expect(link("Open", header())).toBeInViewport();
  await expect(link("Open", header())).toHaveAttribute("href", /^https:\/\/ntfy.example.com\/?$/);
  await button("Show password").click();
  const authorization = `Basic ${btoa(`admin:${await page.locator("#credentials code").last().textContent()}`)}`;
  expect(await visit("ntfy", "news", { method: "POST", body: "hello" })).toBe("403");
  expect(await visit("ntfy", "news", { method: "POST", body: "hello", headers: { authorization } })).toContain('"message":"hello"');
});

test("pastes a Compose file, and gives it a domain", async () => {
  await go("Add an app");
  await inspect("add");
  await follow(link("Compose file"));
  await page.getByRole("textbox", { name: "Compose file" }).fill(SHOP);
  await page.getByText("Paste a .env file").click();
  await page.getByLabel("Values of .env").fill("GREETING=Hello");
  await page.getByLabel("App name").fill("shop");
  await page.getByLabel("Domain").fill("shop.example.com");
  await planAndApply("paste", "Service web add");
  await served("shop").toBe("Hello, visitor");
});

test("changes the domain", async () => {
  const row = (name) => page.getByRole("row", { name: `${name}.example.com` });
  await go("shop", "Domains");
  await button("Add a domain").click();
  await dialog().getByLabel("Domain").fill("store.example.com");
  await planAndApply("add-domain", "Service web update, no restart");
  await expect(row("store")).toContainText(/Points here.*Valid/);
  await inspect("domains");
  await button("Remove", row("shop")).click();
  await apply();
  await served("shop").toMatch(/^404$|TLS|CERT/);
  await served("store").toBe("Hello, visitor");
});

test("edits a value and the Compose file", async () => {
  await setGreeting("Welcome");
  await served("store").toBe("Welcome, visitor");
  await tab("Compose");
  const source = page.getByRole("textbox", { name: "Compose file" });
  await expect(source).toHaveValue(SHOP);
  await source.fill(SHOP.replace("visitor", "customer"));
  await planAndApply("compose", "Service web update, restarts");
  await served("store").toBe("Welcome, customer");
});

test("sees why the app is down, and rolls its text and values back", async () => {
  await setGreeting("wrong");
  await go();
  await expect(page.locator("#verdict")).toContainText(/shop.*code 3.*cannot read the greeting/s, SLOW);
  await inspect("down");
  await readPagesOf("shop");
  await inspect("down-app");
  await follow(link("Events"));
  await inspect("events");
  await tab("History");
  await inspect("history");
  await planAndApply("roll-back", "Return shop to version 3", button("Undo to here", page.locator("#version-3")));
  await served("store").toBe("Hello, visitor");
  await hasState("Healthy");
});

test("reads the logs, opens a shell and browses a volume", async () => {
  await go("shop", "Logs");
  await expect(page.locator(".log-row")).toContainText(["opening", "low stock", "open"]);
  await expect(page.locator(".log-stderr").last()).toHaveAttribute("data-time", /\d\d:\d\d:\d\d/);
  await inspect("logs");
  await writeOrder("tea");
  await inspect("shell");
  await go("shop", "Data", "shop_orders");
  expect(await download(page, "1.txt")).toBe("tea\n");
  await inspect("files");
});

test("uploads a file to a volume, and replaces it only on request", async ({ faults }) => {
  faults.allow(/status of 4\d\d.*files\/upload/);
  const upload = async (buffer) => {
    await button("Upload a file").click();
    await dialog().getByLabel(/^File/).setInputFiles({ name: "menü 1.bin", mimeType: "application/octet-stream", buffer });
    await button("Upload").click();
  };
  // The file is sent in three parts.
  const bytes = randomBytes(2_200_000);
  await go("shop", "Data", "shop_orders");
  await upload(bytes);
  await expect(link("menü 1.bin")).toBeVisible();
  await ready(page);
  await upload(Buffer.from("soup"));
  await expect(dialog()).toContainText("exists");
  await inspect("upload");
  const response = await fetch("https://store.example.com/orders/menü 1.bin");
  expect(bytes.equals(Buffer.from(await response.arrayBuffer()))).toBe(true);
  await page.getByLabel("Replace a file").check();
  await follow(button("Upload"));
  await served("store", "orders/menü 1.bin").toBe("soup");
  await go("Trash");
  await expect(main()).toContainText("shop_orders");
  await inspect("trash");
});

test("backs up now, and restores", async () => {
  await go("shop", "Data");
  await button("Back up now").click();
  await expect(link("Browse the backup")).toBeVisible(SLOW);
  await inspect("data");
  await writeOrder("mistake");
  await go("shop", "Data", "Browse the backup", "Restore this volume");
  await button("Show the plan").click();
  await expect(button("Restore shop_orders")).toBeVisible();
  await inspect("restore");
  await confirmed(button("Restore shop_orders"));
  await expect(page.getByRole("group", { name: "History" }).getByRole("row").nth(1)).toContainText(/Restore.*Succeeded/, SLOW);
  await served("store", "orders/1.txt").toBe("tea");
  await inspect("backups");
});

test("updates the image to a newer tag", async () => {
  const build = Number(await visit("store", "build"));
  registry.push("2.0");
  await go("shop");
  await hasState("Healthy");
  await button("Check for updates").click();
  await expect(button("Update to 2.0")).toBeVisible();
  await inspect("update");
  await confirmed(button("Update to 2.0"));
  await expect(page.locator("#last-update")).toContainText("Applied", SLOW);
  await served("store", "orders/1.txt").toBe("tea");
  expect(Number(await visit("store", "build"))).toBeGreaterThan(build);
  await tab("Compose");
  await expect(page.getByRole("textbox", { name: "Compose file" })).toHaveValue(SHOP.replace("notes:1.0", "notes:2.0"));
});

test("undoes the update, with its data", async () => {
  const build = Number(await visit("store", "build"));
  await writeOrder("migrated");
  await readPagesOf("shop");
  await planAndApply("undo-update", "Newer data is lost", button("Undo the update"));
  await served("store", "orders/1.txt").toBe("tea");
  expect(Number(await visit("store", "build"))).toBeLessThan(build);
  await hasState("Healthy");
  await expect(button("Undo the update")).toBeHidden();
});

test("turns the login of a domain on and off", async () => {
  const login = page.getByRole("switch", { name: "Login for store.example.com" });
  const protection = page.getByRole("cell").filter({ has: login }).locator(".badge");
  await go("shop", "Domains");
  await expect(protection).toHaveText("Public");
  await planAndApply("login-on", "turns the stead login on", login);
  await expect(login).toBeChecked();
  await expect(protection).toHaveText("Login");
  await served("store", "", { redirect: "manual" }).toMatch(/^(30.|401)$/);
  await planAndApply("login-off", "Confirm 1 risk", login);
  await served("store").toBe("Hello, visitor");
});

test("restarts the app without a crash, and stops it", async () => {
  const before = await visit("store", "run");
  expect(before).toHaveLength(36);
  await go("shop");
  await confirmed(button("Restart", header()));
  await served("store", "run").toMatch(new RegExp(`^(?!${before})[0-9a-f-]{36}$`));
  await go("shop");
  expect(await main().textContent()).not.toMatch(/crash/i);
  await confirmed(button("Stop"));
  await expect(page.locator("#services .badge")).toHaveText(["Stopped", "Stopped"]);
  await served("store").toMatch(/^404$|^503$|TLS|CERT/);
  await inspect("stopped");
  await readPagesOf("shop");
});

test("is led from a private image to the registry's login, runs the image, and deletes the app", async ({ faults }) => {
  faults.allow(/status of 4\d\d.*images\/logins/);
  const web = { image: privateRegistry.image, command: "/busybox httpd -f -h /etc", hostname: "diary", stop_signal: "SIGKILL", expose: [80] };
  const add = async () => {
    await go("Add an app", "Compose file");
    await page.getByRole("textbox", { name: "Compose file" }).fill(JSON.stringify({ services: { web } }));
    await page.getByLabel("App name").fill("diary");
    await page.getByLabel("Domain").fill("diary.example.com");
    await button("Plan").click();
    await apply();
  };
  await add();
  await expect(main()).toContainText("refuses access");
  await inspect("private-image");
  await follow(link("Registry logins"));
  await button("Add a login").click();
  await dialog().getByLabel(/^Registry/).fill(privateRegistry.image.split("/")[0]);
  await page.getByLabel("User name").fill("anna");
  await page.getByLabel("Password or token").fill("rose");
  await button("Save").click();
  await expect(dialog()).toContainText(/refuse|reject/);
  await inspect("wrong-login");
  await page.getByLabel("Password or token").fill("tulip");
  await button("Save").click();
  await expect(page.getByRole("row", { name: OUTSIDE })).toContainText("anna");
  await inspect("logins");
  await add();
  await served("diary", "hostname").toBe("diary");
  await tab("Settings");
  await inspect("settings");
  await button("Delete").click();
  await follow(button("Delete", dialog()));
  await served("diary", "hostname").toMatch(/^404$|^503$|TLS|CERT/);
});

test("deploys a repository that has only a Dockerfile", async ({ cleanup }) => {
  hub.load(`${DIR}/buildkit.tar`);
  const { url, commit } = await repository("blog", cleanup);
  const Dockerfile = `FROM ${IMAGE}
COPY index.html /www/
EXPOSE 3000
STOPSIGNAL SIGKILL
CMD ["/busybox", "httpd", "-f", "-p", "3000", "-h", "/www"]
`;
  await commit("First post", { Dockerfile, "index.html": "First post" });
  await go("Add an app", "Git repository");
  await page.getByLabel("Repository URL").fill(url);
  await page.getByLabel("Domain").fill("blog.example.com");
  await page.getByText("Only a Dockerfile?").click();
  await page.getByLabel("Folders to keep").fill("/drafts");
  await inspect("dockerfile-form");
  await follow(button("Add and deploy"));
  await served("blog").toBe("First post");
  await readPagesOf("blog");
  await hasState("Healthy");
  await inspect("dockerfile-app");
  await tab("Data");
  await expect(link("drafts")).toBeVisible();
});

test("sets up alerts, deploys on a push, and is told of a broken push that leaves the site up", async ({ cleanup }) => {
  const receiver = await startReceiver(cleanup, OUTSIDE);
  await go("Set up alerts", "Webhook");
  await page.getByLabel("Webhook URL").fill(`${receiver.url}/hook`);
  await inspect("alert-form");
  await follow(button("Test and save"));
  expect(receiver.requests[0]).toContain("POST /hook");

  const { url, commit } = await repository("site", cleanup);
  const push = (text, image = IMAGE) => {
    const web = { image, command: "/busybox httpd -f -h /www", stop_signal: "SIGKILL", expose: [80], volumes: [".:/www:ro"] };
    return commit(text, { "compose.yaml": JSON.stringify({ services: { web } }), "index.html": text });
  };
  await push("First page");
  await go("Add an app", "Git repository");
  await page.getByLabel("Repository URL").fill(url);
  await page.getByLabel("Domain").fill("site.example.com");
  await page.getByText("More options").click();
  await inspect("git-form");
  // After a screenshot, Chromium scrolls to a focused number field during the next click.
  await page.getByLabel("Seconds between checks").fill("5");
  await follow(button("Add and deploy"));
  await served("site").toBe("First page");
  await push("Second page");
  await served("site").toBe("Second page");
  await push("Broken page", `${IMAGE}-missing`);
  const alerts = async () => {
    expect.soft(await visit("site")).toBe("Second page");
    return receiver.requests.join("\n");
  };
  await expect.poll(alerts, SLOW).toMatch(/deployment-failed.*site|site.*deployment-failed/);
  await expect(main()).toContainText("Nothing was changed");
  await inspect("git");
  expect(receiver.requests.at(-1)).toContain("https://stead.example.com/ui/");
  await readPagesOf("site");
  await go("Alerts");
  await inspect("alerts");
});

test("adds a second person, who can look but not change", async ({ browser, cleanup }) => {
  await go("People");
  await button("Invite").click();
  await page.getByRole("radio", { name: "Viewer" }).check();
  await button("Create link").click();
  const invitation = await page.locator("#new-link code").textContent();
  await inspect("people");
  const guest = await browser.newPage({ storageState: { cookies: [], origins: [] } });
  cleanup(() => guest.close());
  await accept(guest, invitation, "anna");
  await link("shop", guest).click();
  await expect(button("Start", guest)).toBeDisabled();
  expect.soft(await jargon(guest)).toEqual([]);
  for (const url of await guest.locator("#menu a, .tabs a").evaluateAll((all) => all.map((it) => it.href))) {
    expect.soft((await guest.goto(url)).status(), url).toBe(200);
  }
  await expect(page.getByRole("row", { name: "anna" })).toContainText("Viewer");
  await go("Audit");
  await expect(page.getByRole("row", { name: /Stop.*shop/ })).toContainText("owner");
  // Its entries name the objects of the API.
  await check(page, "audit");
});

test("adds a node", async ({ faults }) => {
  // The agent restarts to open its port.
  faults.allow(/status of 50[23]|net::ERR_/);
  await go("Nodes", "Add a node");
  await confirmed(button("Use 203.0.113.10 (public)"));
  await button("Create the join command").click();
  const command = await page.locator("#join-command code").first().textContent(SLOW);
  await run("bash", ["hosts.sh", "spare", DIR, command]);
  await expect(page.getByRole("listitem").filter({ hasText: "spare" })).toContainText("Ready");
  await check(page, "node");
});

test("starts the stopped app after a garbage collection, with its data", async () => {
  await go("shop");
  await button("Start").click();
  await served("store", "orders/1.txt").toBe("tea");
  await served("store").toBe("Hello, visitor");
  await hasState("Healthy");
  await go();
  await inspect("overview");
  await menu("Apps");
  await inspect("apps");
});
