import { Buffer } from "node:buffer";
import { createHmac } from "node:crypto";

import { api, expect, post, stead, test } from "../fixtures.js";
import { asRoot } from "../support/cluster.js";
import { open } from "../support/crawl.js";
import { accept, check, PASSWORD } from "../support/steps.js";

test.use({ token: "none" });
// Only root can remove the last Admin. Invitations are listed last, and end with their issuer.
test.afterEach(async () => {
  for (const user of (await api("/v1/users")).reverse()) await asRoot(["user", "delete", user.ID]);
});

const button = (scope, name) => scope.getByRole("button", { name, exact: true });

/** Computes the current code of a Base32 key, as an authenticator app does. */
function totp(key, stepsAhead = 0) {
  const bits = [...key].map((it) => "ABCDEFGHIJKLMNOPQRSTUVWXYZ234567".indexOf(it).toString(2).padStart(5, "0")).join("");
  const step = Buffer.alloc(8);
  step.writeUInt32BE(Math.floor(Date.now() / 30_000) + stepsAhead, 4);
  const mac = createHmac("sha1", Buffer.from(bits.match(/.{8}/g).map((it) => parseInt(it, 2)))).update(step).digest();
  return String((mac.readUInt32BE(mac[19] & 15) & 0x7fffffff) % 1e6).padStart(6, "0");
}

const invite = async (role) => (await api("/v1/users/invite", { Role: role })).Path;

async function enterPassword(page, name, password = PASSWORD) {
  await open(page, "/ui/login");
  await page.getByLabel("Name").fill(name);
  await page.getByLabel("Password").fill(password);
  await button(page, "Log in").click();
}

test("an Admin invites a person, changes the role, resets the login and removes the person", async ({ page, browser, baseURL, cleanup }) => {
  await open(page, "/ui/welcome");
  await check(page);
  await accept(page, await invite("admin"), "owner");
  await open(page, "/ui/people");
  await expect(page.getByRole("row", { name: "owner" })).toContainText("The only Admin");
  await button(page, "Invite").click();
  await page.getByRole("radio", { name: "Operator" }).check();
  await button(page, "Create link").click();
  const link = page.locator("#new-link code");
  const guest = await browser.newPage({ baseURL });
  cleanup(() => guest.close());
  await accept(guest, await link.textContent(), "anna");
  await open(guest, "/ui/profile");
  await expect(guest.locator(".facts")).toContainText("Operator");

  const row = page.getByRole("row", { name: "anna" });
  await button(row, "Change role").click();
  await page.getByRole("radio", { name: "Viewer" }).check();
  await button(page, "Save role").click();
  await expect(guest.locator(".facts")).toContainText("Viewer");
  await open(guest, "/ui/profile");
  for (const url of await guest.locator("#menu a").evaluateAll((all) => all.map((it) => it.href))) {
    expect((await guest.request.get(url)).status(), url).toBe(200);
  }
  expect(await (await guest.request.get("/ui/doctor")).text()).toContain("Your role is Viewer");

  await button(row, "Reset login").click();
  await page.locator("#confirm-button").click();
  await expect(guest).toHaveURL(/\/ui\/login/);
  await expect(row).toContainText("The link expires");
  await check(page);
  await open(guest, await link.textContent());
  await guest.getByLabel("Password").fill("another password");
  await button(guest, "Set password").click();
  await expect(guest).toHaveURL("/ui/");

  await button(row, "Remove").click();
  await page.locator("#confirm-button").click();
  await expect(row).toHaveCount(0);
  await expect(guest).toHaveURL(/\/ui\/login/);
  expect(await stead(["user", "list"])).not.toContain("anna");
});

test("a user changes the password and adds a second factor, whose codes work once", async ({ page, context }) => {
  const password = "a new and longer one";
  await accept(page, await invite("viewer"), "bea");
  await open(page, "/ui/profile");
  const dialog = page.getByRole("dialog");
  await button(page, "Change password").click();
  await dialog.getByLabel("Current password").fill(PASSWORD);
  await dialog.getByLabel("New password").fill(password);
  await button(page, "Save password").click();
  await expect(dialog).toHaveCount(0);

  await button(page, "Add second factor").click();
  await dialog.getByLabel("Current password").fill(password);
  await button(page, "Continue").click();
  const steps = page.locator("#second-factor");
  const key = await steps.locator("code").textContent();
  await check(page);
  expect((await api("/v1/users"))[0].SecondFactor).toBe(false);
  const used = totp(key);
  await steps.getByLabel("Code").fill(used);
  await button(page, "Turn on").click();
  const recovery = (await steps.locator("pre").textContent()).trim().split("\n");
  await check(page);

  const enterCode = async (code) => {
    await page.getByLabel("Code").fill(code);
    await button(page, "Log in").click();
  };
  for (const [refused, accepted] of [[used, recovery[0]], [recovery[0], totp(key, 1)]]) {
    await open(page, "/ui/login");
    await post(context, "/ui/logout");
    await enterPassword(page, "Bea", password);
    await enterCode(refused);
    await expect(page.getByText("was already used")).toBeVisible();
    await check(page);
    await enterCode(accepted);
    await expect(page).toHaveURL("/ui/");
  }

  await open(page, "/ui/profile");
  await button(page, "Turn off second factor").click();
  await dialog.getByLabel("Current password").fill(password);
  await dialog.getByLabel("Code").fill(recovery[1]);
  await button(page, "Turn off").click();
  await expect(button(page, "Add second factor")).toBeVisible();
});

test("a dialog keeps its text when the login ends", async ({ page, context, faults }) => {
  faults.allow(/status of 403/);
  await accept(page, await invite("admin"), "owner");
  await open(page, "/ui/people");
  await button(page, "Invite").click();
  const dialog = page.getByRole("dialog");
  await dialog.getByLabel("Name").fill("carla");
  await post(context, "/ui/logout");
  await expect(dialog.getByRole("link", { name: "Log in again" })).toBeVisible();

  const tab = await context.newPage();
  await enterPassword(tab, "owner");
  await expect(tab).toHaveURL("/ui/");
  await tab.close();
  await button(page, "Create link").click();
  await expect(page.getByRole("row", { name: "carla" })).toBeVisible();
  await expect(page.locator("#connection")).toBeEmpty();
});
