// One-time links, login with a real OIDC provider, and the pages for policies and tokens.

import { spawn } from "node:child_process";
import { once } from "node:events";
import { createInterface } from "node:readline";
import { fileURLToPath } from "node:url";

import { api, expect, stead, test } from "../fixtures.js";

const PROVIDER = fileURLToPath(new URL("../../oidc-provider/provider.mjs", import.meta.url));

/** Deletes the tokens with this name. */
async function deleteTokens(name) {
  for (const token of await api("/v1/acl/tokens")) {
    if (token.Name === name) await api(`/v1/acl/token/${token.AccessorID}`, null, "DELETE");
  }
}

test.describe("without a login", () => {
  test.use({ token: "none" });

  test("a one-time link logs in once, and asks before it replaces a login", async ({ page, cleanup }) => {
    cleanup(() => deleteTokens("login-link"));
    const { SecretID } = await api("/v1/acl/token", { Name: "login-link", Type: "management" });
    const newSecret = async () => (await stead(["ui", `-token=${SecretID}`])).trim().split("#ott=")[1];
    const first = await newSecret();
    await page.goto(`/ui/login?next=/ui/profile#ott=${first}`);
    await expect(page.getByText("Logged in as login-link")).toBeVisible();

    // Nomad's CLI puts the token into the query of any page.
    await page.goto(`/ui/access/roles?ott=${await newSecret()}`);
    await expect(page.getByText("Replace your current login?")).toBeVisible();
    expect(page.url()).not.toContain("ott=");
    await page.getByRole("button", { name: "Use the link" }).click();
    await expect(page).toHaveURL("/ui/access/roles");

    await page.getByRole("button", { name: "Log out" }).click();
    await expect(page.getByText("You are logged out.")).toBeVisible();
    await page.goto(`/ui/login#ott=${first}`);
    await expect(page.getByText("This login link was already used")).toBeVisible();
    await expect(page).toHaveURL("/ui/login");
  });

  test("an OIDC login reports a refusal, and returns to the requested page", async ({ page, baseURL, cleanup, faults }) => {
    const redirect = `${baseURL}/ui/settings/tokens`;
    const provider = spawn(process.execPath, [PROVIDER, redirect], { stdio: ["pipe", "pipe", "ignore"] });
    cleanup(() => provider.kill());
    const [issuer] = await once(createInterface(provider.stdout), "line");
    faults.allow(new RegExp(`request to another origin: ${issuer}/`));
    const config = {
      OIDCDiscoveryURL: issuer,
      OIDCClientID: "stead",
      OIDCClientSecret: "stead-secret",
      OIDCEnablePKCE: true,
      OIDCScopes: ["groups"],
      AllowedRedirectURIs: [redirect],
      ListClaimMappings: { groups: "groups" },
    };
    await stead(["acl", "auth-method", "create", "-name=login-sso", "-type=OIDC", "-max-token-ttl=1h", "-config=-"], JSON.stringify(config));
    cleanup(() => stead(["acl", "auth-method", "delete", "login-sso"]));
    cleanup(() => deleteTokens("OIDC-login-sso"));
    await api("/v1/acl/binding-rule", { AuthMethod: "login-sso", Selector: "admins in list.groups", BindType: "management" });

    await page.goto("/ui/access/sso");
    await page.getByRole("button", { name: "Continue with login-sso" }).click();
    await page.getByRole("button", { name: "Cancel" }).click();
    await expect(page.getByText("The user cancelled the login")).toBeVisible();
    await page.getByRole("button", { name: "Try again" }).click();
    await page.getByLabel("User name").fill("alice");
    await page.getByRole("button", { name: "Sign in" }).click();
    await expect(page).toHaveURL("/ui/access/sso");

    await page.getByRole("row", { name: "admins in list.groups" }).getByRole("button").click();
    await page.locator("#confirm-button").click();
    await expect(page.getByText("Nobody can log in yet")).toBeVisible();
  });
});

test("creates a policy, a role and a token, and deletes the token", async ({ page, cleanup }) => {
  cleanup(() => api("/v1/acl/policy/login-deploy", null, "DELETE"));
  cleanup(() => deleteTokens("login-ci"));
  await page.goto("/ui/access/new-policy?preset=deploy");
  await page.getByLabel("Name", { exact: true }).fill("login-deploy");
  const rules = page.getByLabel("Rules");
  const preset = await rules.inputValue();
  await rules.fill('node { policy = "read" }\nagent {\n  policy = "read" oops\n}');
  await page.getByRole("button", { name: "Create policy" }).click();
  await expect(page.getByRole("button", { name: "Line 3" })).toBeVisible();
  await rules.fill(preset.replace('"read"', '"reed"'));
  await page.getByRole("button", { name: "Create policy" }).click();
  await expect(page.getByRole("button", { name: "Line 2" })).toBeVisible();
  await rules.fill(preset);
  await page.getByRole("button", { name: "Create policy" }).click();
  await expect(page.getByRole("row", { name: "login-deploy" })).toContainText("Unused");

  const dialog = page.getByRole("dialog");
  await page.getByRole("link", { name: "Roles" }).click();
  await page.getByRole("button", { name: "Create role" }).click();
  await dialog.getByLabel("Name", { exact: true }).fill("login-role");
  await dialog.getByLabel("login-deploy").check();
  await dialog.getByRole("button", { name: "Create role" }).click();
  await expect(page.getByRole("row", { name: "login-role" })).toContainText("login-deploy");
  const role = await api("/v1/acl/role/name/login-role");
  cleanup(() => api(`/v1/acl/role/${role.ID}`, null, "DELETE"));

  await page.getByRole("link", { name: "Tokens" }).click();
  await page.getByRole("button", { name: "Create token" }).click();
  await dialog.getByLabel("Name", { exact: true }).fill("login-ci");
  await dialog.getByLabel("login-role").check();
  await dialog.getByLabel("Expires").selectOption("In 8 hours");
  await dialog.getByRole("button", { name: "Create token" }).click();
  const secret = await page.locator("#new-token .command code").textContent();
  const token = JSON.parse(await stead(["acl", "token", "self", "-json", `-token=${secret}`]));
  expect(token).toMatchObject({ Name: "login-ci", Roles: [{ Name: "login-role" }], ExpirationTTL: "8h0m0s" });

  await page.getByRole("row", { name: "login-ci" }).getByRole("button", { name: "Delete token" }).click();
  await page.locator("#confirm-button").click();
  await expect(page.getByRole("row", { name: "login-ci" })).toHaveCount(0);
  await expect(stead(["acl", "token", "self", `-token=${secret}`])).rejects.toThrow();
});

test("the agent accepts every preset", async ({ page, cleanup }) => {
  cleanup(() => api("/v1/acl/policy/login-preset", null, "DELETE"));
  await page.goto("/ui/access/new-policy");
  const links = await page.getByRole("navigation", { name: "Presets" }).getByRole("link").evaluateAll((all) => all.map((it) => it.href));
  expect(links).toHaveLength(4);
  for (const link of links) {
    await page.goto(link);
    await api("/v1/acl/policy/login-preset", { Name: "login-preset", Rules: await page.getByLabel("Rules").inputValue() });
  }
});

test("editing a policy keeps its workload, and refuses to overwrite a newer version", async ({ page, cleanup }) => {
  const path = "/v1/acl/policy/login-edit";
  const policy = { Name: "login-edit", Rules: 'node { policy = "read" }', JobACL: { Namespace: "default", JobID: "login-app" } };
  cleanup(() => api(path, null, "DELETE"));
  await api(path, policy);
  await page.goto("/ui/administration/policies/login-edit");
  await api(path, { ...policy, Description: "newer" });
  await page.getByRole("button", { name: "Save policy" }).click();
  await expect(page.getByText("has changed since you opened")).toBeVisible();
  await page.reload();
  await page.getByLabel("Rules").fill('node { policy = "write" }');
  await page.getByRole("button", { name: "Save policy" }).click();
  const row = page.getByRole("row", { name: "login-edit" });
  await expect(row).toContainText("Job login-app");
  expect(await api(path)).toMatchObject({ Description: "newer", Rules: 'node { policy = "write" }' });
  await row.getByRole("button", { name: "Delete policy" }).click();
  await page.locator("#confirm-button").click();
  await expect(row).toHaveCount(0);
});
