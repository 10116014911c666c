// The token of demo/policies/read-only.hcl sees the cluster, and can change nothing.

import { api, expect, logIn, post, secretOf, shellJob, test } from "../fixtures.js";
import { open } from "../support/crawl.js";
import { ACTIONS } from "../support/routes.js";

test.use({ token: "readonly" });

test("no control that changes something is enabled", async ({ page, jobs }) => {
  const alloc = await jobs.running("redis");
  const pages = [
    ["", "Promote"],
    ["jobs/wiki@default", "Stop"],
    ["jobs/blog@default/versions", "Revert"],
    ["jobs/blog@default/edit", "Plan"],
    ["jobs/backup@default", "Run now"],
    ["jobs/checksum@default/dispatch", "Start the run"],
    [`allocations/${alloc.ID}`, "Reschedule"],
    [`nodes/${alloc.NodeID}`, "Drain"],
    ["volumes", "Create"],
    ["images", "Pull"],
  ];
  for (const [path, name] of pages) {
    await open(page, `/ui/${path}`);
    await expect(page.getByRole("button", { name }).first(), path).toBeDisabled();
    const enabled = page.locator("main :is(form[method=post] button:not([type]), [data-open]):enabled:visible");
    expect.soft(await enabled.allTextContents(), path).toEqual([]);
  }
  await open(page, `/ui/allocations/${alloc.ID}/logs`);
  await expect(page.getByRole("log")).toContainText("Ready to accept connections");
});

test("secrets and the terminal are refused", async ({ page, jobs }) => {
  const { Items } = await api("/v1/var/shared/smtp");
  await open(page, "/ui/variables");
  await expect(page.locator("main")).toContainText("smtp");
  for (const path of ["variables/var/shared/smtp@default", "access"]) {
    const html = await (await page.request.get(`/ui/${path}`)).text();
    expect(html, path).not.toMatch(new RegExp(`${Items.password}|${Items.host}|CI deployments`));
  }

  const alloc = await jobs.running("redis");
  await open(page, `/ui/allocations/${alloc.ID}/terminal`);
  await expect(page.getByText("Your role does not allow a terminal")).toBeVisible();
  await expect(page.getByRole("button", { name: "Connect" })).toBeHidden();
  const messages = await page.evaluate(() => {
    const socket = new WebSocket(`ws://${location.host}${location.pathname}/socket`);
    const csrf = document.querySelector("meta[name=csrf-token]").content;
    const received = [];
    const key = localStorage.getItem("stead-origin-key");
    socket.onopen = () => socket.send(JSON.stringify({ csrf, key, task: "redis", command: "true", cols: 80, rows: 24 }));
    socket.onmessage = ({ data }) => received.push(JSON.parse(data));
    return new Promise((resolve) => (socket.onclose = () => resolve(received)));
  });
  expect(messages).toEqual([{ error: expect.stringMatching(/token|permission|role/i) }]);
});

test("the agent refuses every action", async ({ context, jobs }) => {
  await jobs.run("read-only-stopped", shellJob("read-only-stopped", "true", { group: "count = 0" }));
  await api("/v1/job/read-only-stopped", null, "DELETE");
  const alloc = await jobs.running("redis");
  const [volume] = await api("/v1/volumes?type=host&namespace=monitoring");
  const [role] = await api("/v1/acl/roles");
  const token = (await api("/v1/acl/tokens")).find(({ Name }) => Name === "CI deployments");
  const [blog] = await api("/v1/job/blog/versions").then((it) => it.Versions);
  const source = shellJob("read-only-new", "true");
  jobs.own("read-only-new");
  await logIn(context, secretOf("management"));
  const plan = await (await post(context, "/ui/jobs/run", { source, namespace: "default" })).json();
  const [, planned] = plan.html.match(/name="planned" value="(\w+)"/);
  await logIn(context, secretOf("readonly"));

  // The value of an action's wildcard, by the start of its pattern.
  const targets = Object.entries({
    "jobs/*/start": "read-only-stopped",
    "jobs/*/purge": "read-only-stopped",
    "jobs/*/launch": "backup",
    "jobs/*/dispatch": "checksum",
    jobs: "blog",
    projects: "recipes",
    deployments: (await api("/v1/job/wiki/deployment")).ID,
    allocations: alloc.ID,
    nodes: alloc.NodeID,
    "volumes/csi": volume.Name,
    volumes: `${volume.ID}@monitoring`,
    "access/tokens": token.AccessorID,
    "access/roles": role.ID,
    access: "deploy",
  });
  // The fields of all forms, so that no action fails for its input.
  const form = {
    ...{ name: volume.Name, namespace: "default", node: alloc.NodeID, source, planned, index: "0", version: "0", current: blog.Version },
    ...{ opened: "1", volumes: "keep", url: "http://127.0.0.1:5055", from: alloc.NodeID, registry: "127.0.0.1:5055", username: "ada" },
    ...{ group: "web", count: "1", signal: "SIGHUP", deadline: "1h", eligibility: "ineligible", role: "client" },
    ...{ type: "management", policy: "deploy", rules: 'node { policy = "read" }', plugin: "mkdir" },
    ...{ image: "localhost/none", reference: "busybox:1.35", path: "shared/smtp", item: "0", key: "a", value: "b", hidden: "" },
  };
  const accepted = [];
  // Only a node that is down can be purged, so that action never reaches the API here.
  // A profile belongs to its user, whatever the role.
  for (const pattern of ACTIONS.filter((pattern) => !/^(login|logout|profile|nodes.*purge)/.test(pattern))) {
    const [, target] = targets.find(([start]) => pattern.startsWith(start)) ?? [];
    const response = await post(context, `/ui/${pattern.replace("*", target)}`, form);
    const { error } = await response.json();
    if (response.status() !== 403 || !/needs the role Operator|permission denied/i.test(error)) accepted.push(`${pattern}: ${response.status()} ${error}`);
  }
  expect(ACTIONS.length).toBeGreaterThan(40);
  expect(accepted).toEqual([]);
});

test.describe("with a management token", () => {
  test.use({ token: "management" });

  test("an action without the CSRF token is refused", async ({ context }) => {
    expect((await context.request.post("/ui/jobs/blog@default/stop")).status()).toBe(403);
    expect((await api("/v1/job/blog")).Stop).toBe(false);
  });
});
