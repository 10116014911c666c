// A new user's first session, from the login link to a stopped job.

import { spawn } from "node:child_process";

import { api, expect, shellJob, stead, test } from "../fixtures.js";
import { loadBusybox } from "../support/cluster.js";
import { ready, violations } from "../support/crawl.js";

const ID = "journey";
// The check passes only after the test creates a file, so the test sees each phase of a deployment.
const SCRIPT = "echo release $RELEASE started; cd /local; exec httpd -f -p 8080";
const SOURCE = shellJob(ID, SCRIPT, {
  group: `network {
      mode = "bridge"
      port "http" { to = 8080 }
    }

    service {
      provider = "nomad"
      port     = "http"

      check {
        type     = "http"
        path     = "/ready"
        interval = "1s"
        timeout  = "1s"
      }
    }
`,
  task: 'env { RELEASE = "one" }',
});

test.use({ token: "none" });

test("logs in, runs a job, uses its logs and terminal, edits, reverts and stops it", async ({ page, jobs }) => {
  await loadBusybox();
  jobs.own(ID);
  const button = (name) => page.getByRole("button", { name, exact: true });
  const badge = page.locator(".title .badge");
  const editor = page.getByRole("textbox", { name: "Job specification" });
  const follow = async (link, url) => {
    await link.click();
    await page.waitForURL(url);
    await ready(page);
  };
  const openTab = (name) =>
    follow(page.getByRole("navigation", { name: "Tabs" }).getByRole("link", { name }), new RegExp(`/${name}$`, "i"));
  const passCheck = async () => stead(["alloc", "exec", (await jobs.running(ID)).ID, "touch", "/local/ready"]);

  await test.step("logs in with the link from `stead ui`", async () => {
    const link = new URL((await stead(["ui"])).trim());
    await page.goto(link.pathname + link.hash);
    await page.waitForURL("/ui/");
    const session = (await page.context().cookies()).find(({ name }) => name.startsWith("stead_session"));
    expect(session).toMatchObject({ httpOnly: true, sameSite: "Lax" });
    expect(session.value).not.toContain(process.env.NOMAD_TOKEN);
  });

  await test.step("shows an error at its line, and keeps the text", async () => {
    await follow(page.getByRole("link", { name: "Job file" }), "/ui/jobs/run");
    const broken = SOURCE.replace("memory =", "memroy =");
    const line = broken.split("\n").findIndex((text) => text.includes("memroy")) + 1;
    await editor.fill(broken);
    await button("Plan").click();
    await expect(page.locator(".problems")).toContainText("memroy");
    await button(`Line ${line}`).click();
    await expect(editor).toHaveValue(broken);
    expect(await editor.evaluate((area) => area.value.slice(0, area.selectionStart).split("\n").length)).toBe(line);
    expect(await violations(page)).toEqual([]);
  });

  await test.step("plans, applies, and follows the deployment without a reload", async () => {
    await editor.fill(SOURCE);
    await button("Plan").click();
    await expect(page.locator("#plan")).toContainText("1 to start");
    await expect(api(`/v1/job/${ID}`)).rejects.toThrow("404");
    await follow(button("Apply"), `/ui/jobs/${ID}@default`);
    await expect(page.locator(".deployment")).toContainText("0 of 1 healthy");
    await page.evaluate(() => (window.isSameDocument = true));
    await passCheck();
    await expect(badge).toHaveText("Healthy");
    expect(await page.evaluate(() => window.isSameDocument)).toBe(true);
  });

  await test.step("follows the logs", async () => {
    await openTab("Logs");
    await expect(page.getByRole("log")).toContainText("release one started");
    await stead(["alloc", "exec", (await jobs.running(ID)).ID, "sh", "-c", "echo a later line >/proc/1/fd/1"]);
    await expect(page.getByRole("log")).toContainText("a later line");
  });

  await test.step("uses the terminal", async () => {
    await openTab("Allocations");
    await follow(page.locator("tbody .row-link"), /\/ui\/allocations\//);
    await openTab("Terminal");
    await useTerminal(page);
    expect(await stead(["alloc", "fs", (await jobs.running(ID)).ID, "main/local/note"])).toBe("pasted ü 日本\nlast\n");
  });

  await test.step("edits the job", async () => {
    await follow(page.getByRole("navigation", { name: "Breadcrumbs" }).getByRole("link", { name: ID }), /@default$/);
    await follow(page.getByRole("link", { name: "Edit" }), /\/edit$/);
    await expect(editor).toHaveValue(SOURCE);
    await editor.fill(SOURCE.replace('"one"', '"two"'));
    await button("Plan").click();
    await expect(page.locator("#plan")).toContainText(/1 to replace.*RELEASE.*one.*two/s);
    expect(await violations(page)).toEqual([]);
    await follow(button("Apply"), /@default$/);
    await passCheck();
    await openTab("Logs");
    await expect(page.getByRole("log")).toContainText("release two started");
  });

  await test.step("reverts it", async () => {
    await openTab("Versions");
    await expect(page.locator("#version-1")).toContainText(/RELEASE.*one.*two/s);
    await page.locator("#version-0").getByRole("button", { name: "Revert" }).click();
    await follow(page.locator("#confirm-button"), /@default$/);
    const job = await api(`/v1/job/${ID}`);
    expect([job.Version, job.TaskGroups[0].Tasks[0].Env.RELEASE]).toEqual([2, "one"]);
    await passCheck();
    await expect(badge).toHaveText("Healthy");
  });

  await test.step("stops it only after a confirmation", async () => {
    const alloc = await jobs.running(ID);
    await button("Stop").click();
    await expect(page.getByRole("dialog")).toContainText(ID);
    await button("Cancel").click();
    expect((await api(`/v1/job/${ID}`)).Stop).toBe(false);
    await button("Stop").click();
    await page.locator("#confirm-button").click();
    await expect(badge).toHaveText("Stopped");
    await expect.poll(async () => (await api(`/v1/allocation/${alloc.ID}`)).ClientStatus).toBe("complete");
  });
});

test("loads pages while the host's addresses change, as when containers start", async ({ page, cleanup }) => {
  const change = (verb) => `ip address ${verb} 198.51.100.1/32 dev eth1`;
  const changes = spawn("sh", ["-ec", `trap 'stop=1' TERM; until [ "$stop" ]; do ${change("add")}; ${change("del")}; done`]);
  cleanup(() => changes.kill());
  for (let load = 0; load < 10; load += 1) expect((await page.goto("/ui/login")).status()).toBe(200);
  expect(changes.exitCode).toBeNull();
});

/** Resizes the terminal, writes /local/note with vi, and runs top. */
async function useTerminal(page) {
  const screen = page.locator(".terminal-rows");
  const rows = screen.locator("> *");
  const type = (text) => page.keyboard.type(text);
  let queries = 0;
  const remoteSize = async () => {
    const marker = `size${(queries += 1)}`;
    await type(`echo ${marker} $(stty size).\n`);
    const pattern = new RegExp(`${marker} (\\d+) (\\d+)\\.`);
    await expect(screen).toContainText(pattern);
    const [, height, width] = (await screen.textContent()).match(pattern);
    return { height: Number(height), width: Number(width) };
  };

  await page.getByRole("button", { name: "Connect", exact: true }).click();
  await expect(screen).toContainText("#");
  const before = await remoteSize();
  await expect(rows).toHaveCount(before.height);
  await page.setViewportSize({ width: 1000, height: 650 });
  await expect(rows).not.toHaveCount(before.height);
  await expect.poll(async () => (await remoteSize()).width).toBeLessThan(before.width);
  await expect(rows).toHaveCount((await remoteSize()).height);

  await type("vi /local/note\n");
  await expect(rows.last()).toContainText("- /local/note");
  await expect(rows.nth(1)).toHaveText("~");
  await page.evaluate(() => navigator.clipboard.writeText("remove me\npasted ü 日本\n"));
  await type("i");
  await page.keyboard.press("Control+v");
  await type("last");
  await expect(rows.nth(2)).toHaveText("last");
  await page.keyboard.press("Escape");
  await expect(rows.last()).toContainText("- /local/note [Modified]");
  await page.keyboard.press("ArrowUp");
  await page.keyboard.press("ArrowUp");
  await type("dd");
  await expect(rows.first()).toContainText("pasted");
  await type(":wq\n");
  // Leaving the alternate screen restores the shell's output.
  await expect(screen).toContainText("size1");

  await type("top -d 1\n");
  await expect(rows.first()).toContainText("Mem:");
  await expect(screen).toContainText("httpd -f -p 8080");
  expect(await violations(page)).toEqual([]);
  await page.keyboard.press("Control+c");
  await expect(screen).toContainText(/\/\S* #\s*$/);
  await type("exit 3\n");
  await expect(page.locator(".terminal-status")).toHaveText("Exited with code 3");
}
