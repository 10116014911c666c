// A repository from its form to its removal.

import { execFileSync, spawn } from "node:child_process";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";

import { api, expect, logIn, secretOf, test } from "../fixtures.js";
import { loadBusybox } from "../support/cluster.js";
import { open } from "../support/crawl.js";
import { check } from "../support/steps.js";

const PAGE = "/ui/git/pushed@default";
const FILE = `services:
  web:
    image: busybox:1.35
    command: httpd -f -p 80 -h /www
    stop_signal: SIGKILL
    environment: [TITLE]
    expose: [80]
    volumes: [".:/www:ro"]
`;

test.use({ demo: false });

test("a push is deployed, and a broken one is explained", async ({ page, context, cleanup, faults }) => {
  test.slow();
  await loadBusybox();
  const base = mkdtempSync(`${tmpdir()}/git-`);
  const git = (...words) => execFileSync("git", ["-c", "user.name=Anna", "-c", "user.email=a@example.com", ...words], { cwd: base });
  const commit = (text, subject) => {
    writeFileSync(`${base}/pushed/compose.yaml`, text);
    git("-C", "pushed", "add", ".");
    git("-C", "pushed", "commit", "-m", subject);
  };
  git("init", "-b", "main", "pushed");
  commit(FILE, "Add the site <img src=x>");
  const daemon = spawn("git", ["daemon", "--listen=127.0.0.1", "--reuseaddr", "--export-all", `--base-path=${base}`], { stdio: "ignore" });
  cleanup(() => daemon.kill() && rmSync(base, { recursive: true }));
  const button = (name) => page.getByRole("button", { name, exact: true });
  const [main, header] = [page.locator("main"), page.locator("#page-header")];

  await open(page, "/ui/git/new");
  await check(page, "git-new");
  await page.getByLabel("Repository URL").fill("/srv/pushed");
  await page.getByLabel("Domain").fill("pushed.localhost");
  await page.getByLabel("Values").fill("TITLE=Hello");
  faults.allow(/status of 400/);
  await button("Add and deploy").click();
  await expect(main.getByRole("alert")).toContainText(/invalid repository URL/i);
  await page.getByLabel("Repository URL").fill("git://127.0.0.1/pushed");
  await button("Add and deploy").click();
  cleanup(() => api("/v1/project/pushed?volumes=trash", null, "DELETE"));
  await expect(header).toContainText("Deployed", { timeout: 60_000 });
  await expect(main).toContainText("Add the site <img src=x>");
  const { Definition } = await api("/v1/project/pushed?reveal=true");
  expect(Definition).toMatchObject({ Values: { TITLE: "Hello" }, Domains: ["web=pushed.localhost"] });

  commit(FILE.replace(":/www:ro\"", ":/www:ro\", \"/usr/share:/share:ro\""), "Read a host path");
  await button("Deploy now").click();
  await expect(header).toContainText("Held", { timeout: 60_000 });
  await check(page, "git-held");
  await button("Deploy anyway").click();
  await page.locator("#confirm-button").click();
  await expect(header).toContainText("Deployed", { timeout: 60_000 });

  commit(`${FILE}    prots: []\n`, "Publish a port");
  await button("Deploy now").click();
  await expect(main).toContainText("Nothing was changed");
  await check(page, "git-repository");
  await button("Pause").click();
  await expect(header).toContainText("Paused");
  await button("Settings").click();
  await page.getByLabel("Branch").fill("stable");
  await button("Save and deploy").click();
  await expect(main.locator(".facts")).toContainText("stable");
  await main.getByRole("link", { name: "Open the log" }).click();
  await expect(main.locator("pre")).toContainText("compose.yaml:9");
  await check(page, "git-log");
  await open(page, "/ui/projects/pushed@default");
  await expect(main.getByRole("link", { name: "Deployments" })).toHaveAttribute("href", PAGE);
  await check(page, "git-project");
  await open(page, "/ui/git");
  await check(page, "git-list");

  await api("/v1/acl/policy/git-reader", { Name: "git-reader", Rules: 'namespace "default" { policy = "read" }' });
  const reader = await api("/v1/acl/token", { Type: "client", Policies: ["git-reader"] });
  cleanup(() => api("/v1/acl/policy/git-reader", null, "DELETE"));
  cleanup(() => api(`/v1/acl/token/${reader.AccessorID}`, null, "DELETE"));
  await logIn(context, reader.SecretID);
  await open(page, PAGE);
  await expect(button("Deploy now")).toBeDisabled();
  expect(await page.content()).not.toContain((await api("/v1/git/repository/pushed")).WebhookSecret);

  await logIn(context, secretOf("management"));
  await open(page, PAGE);
  await button("Remove").click();
  await page.locator("#confirm-button").click();
  await expect(main).toContainText("No repositories yet");
  expect((await api("/v1/job/pushed")).Status).toBe("running");
});
