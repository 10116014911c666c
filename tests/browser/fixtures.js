// Fixtures of the browser tests. A spec is a file specs/<area>.spec.js:
//
//   import { api, expect, shellJob, test } from "../fixtures.js";
//
//   test("stops a job", async ({ page, jobs }) => {
//     await jobs.run("example", shellJob("example", "echo hello; sleep 999"));
//     const alloc = await jobs.running("example");
//     await page.goto("/ui/jobs/example@default");
//     await page.getByRole("button", { name: "Stop" }).click();
//     await page.locator("#confirm-button").click();
//     await expect.poll(async () => (await api(`/v1/allocation/${alloc.ID}`)).ClientStatus).toBe("complete");
//   });
//
// - `page` is logged in with a management token. `test.use({ token: "readonly" })` or `"none"`
//   changes that, and `logIn(context, secret)` uses any other token.
// - The cluster has the apps in demo/, which a test must not change. Create your own objects, and
//   remove them: `jobs` purges its jobs, and `cleanup(() => …)` runs anything else after the test.
// - A test fails on a console error, an uncaught exception, a CSP violation, a native dialog or a
//   request to another origin. A 4xx response is a console error: declare an expected one with
//   `faults.allow(/status of 403/)`.
// - `stead([...], stdin)` runs the CLI, and `api(path, body, method)` calls the API.
// - Wait with `expect` or `expect.poll`; never sleep, and never repeat an action until it works.
//   Widgets load after their page: call `open` or `ready` of support/crawl.js before you use one.
//
// Run specs against a new agent:
//
//   bash tests/browser/run.sh target/debug/stead [specs/example.spec.js]
//
// Or against a cluster that stays up, from this directory. STEAD_UI_URL selects another UI server,
// such as src/interface/ui/examples/preview.rs, and STEAD_UI_SOURCE=1 serves the script and the style sheet
// from the source tree.
//
//   bash cluster.sh up /tmp/demo ../../target/debug/stead
//   bash cluster.sh exec /tmp/demo npx playwright test specs/example.spec.js

import { readFileSync } from "node:fs";

import { test as base, expect } from "@playwright/test";

import { api, isSeeded, secretOf, seed, stead, switchProblems } from "./support/cluster.js";

export { api, secretOf, shellJob, stead } from "./support/cluster.js";
export { expect };

const SEED_TIMEOUT_MS = 300_000;

/** The origin key of each context's session. */
const originKeys = new WeakMap();

/** Sends a form as the script does, with the credentials that `logIn` received. */
export async function post(context, path, form = {}) {
  const login = await (await context.request.get("/ui/login")).text();
  const [, csrf] = login.match(/name="csrf-token" content="([^"]+)"/);
  const headers = { "x-stead-csrf": csrf, "x-stead-origin-key": originKeys.get(context) ?? "" };
  return context.request.post(path, { headers, form });
}

/** Starts a session for all pages of a browser context. */
export async function logIn(context, secret) {
  const outcome = await (await post(context, "/ui/login", { token: secret })).json();
  expect(outcome, "login").toHaveProperty("location");
  originKeys.set(context, outcome.originKey);
  await context.addInitScript((key) => {
    // Only once, because a later login in the page replaces the key.
    if (!location.pathname.startsWith("/ui") || localStorage.getItem(key)) return;
    localStorage.setItem(key, "stored");
    localStorage.setItem("stead-origin-key", key);
  }, outcome.originKey);
}

/** Calls `report` with a description of everything that no page may do. */
async function watch(context, origin, report) {
  context.on("console", (message) => {
    if (message.type() === "error") report(`console error: ${message.text()} (${message.location().url})`);
  });
  context.on("weberror", (error) => report(`uncaught exception: ${error.error().stack}`));
  context.on("dialog", (dialog) => {
    report(`dialog: ${dialog.type()} ${dialog.message()}`);
    dialog.accept().catch(() => {});
  });
  context.on("request", (request) => {
    if (new URL(request.url()).origin !== origin) report(`request to another origin: ${request.url()}`);
  });
  await context.addInitScript(() => {
    addEventListener("securitypolicyviolation", (event) => {
      console.error(`CSP violation: ${event.violatedDirective} ${event.blockedURI} ${event.sample}`);
    });
  });
}

function serveFromSource(route) {
  const read = (path) => readFileSync(new URL(`../../src/interface/ui/${path}`, import.meta.url), "utf8");
  const name = route.request().url().split("/").pop();
  if (name.endsWith(".js")) return route.fulfill({ contentType: "text/javascript", body: read(`assets/js/${name}`) });
  const sheets = read("assets.rs").match(/= style_sheet!\[([^\]]*)\]/)[1].match(/[\w-]+/g);
  return route.fulfill({ contentType: "text/css", body: sheets.map((sheet) => read(`assets/css/${sheet}.css`)).join("") });
}

export const test = base.extend({
  /** The token of `page`: "management", "readonly" or "none". */
  token: ["management", { option: true }],

  /** Whether the cluster needs the demo's apps and problems. */
  demo: [true, { option: true, scope: "worker" }],

  seeded: [
    async ({ demo }, use) => {
      if (demo && !isSeeded()) await seed().then(() => switchProblems("on"));
      await use();
    },
    { auto: true, scope: "worker", timeout: SEED_TIMEOUT_MS },
  ],

  faults: async ({}, use) => {
    const [found, allowed] = [[], []];
    await use({ found, report: (fault) => found.push(fault), allow: (pattern) => allowed.push(pattern) });
    expect(found.filter((fault) => !allowed.some((pattern) => pattern.test(fault))), "browser faults").toEqual([]);
  },

  /** `cleanup` is listed before `context`, so that the pages close before their objects are removed. */
  context: async ({ faults, cleanup: _, context, baseURL, token }, use) => {
    await watch(context, new URL(baseURL).origin, faults.report);
    if (process.env.STEAD_UI_SOURCE) await context.route("**/ui/assets/*/*.{js,css}", serveFromSource);
    if (token !== "none") await logIn(context, secretOf(token));
    await use(context);
  },

  /** Registers steps that run in reverse order after the test, also if it fails. */
  cleanup: async ({}, use) => {
    const [steps, errors] = [[], []];
    await use((step) => steps.unshift(step));
    for (const step of steps) await Promise.resolve().then(step).catch((error) => errors.push(error.message));
    expect(errors, "cleanup errors").toEqual([]);
  },

  jobs: async ({ cleanup }, use) => {
    const path = (id, namespace, suffix = "") => `/v1/job/${encodeURIComponent(id)}${suffix}?namespace=${namespace}`;

    /** Purges a job and its periodic or dispatched runs after the test. */
    const own = (id, namespace = "default") =>
      cleanup(async () => {
        for (const job of await api(`/v1/jobs?namespace=${namespace}&prefix=${encodeURIComponent(id)}`)) {
          if ([job.ID, job.ParentID].includes(id)) await api(`${path(job.ID, namespace)}&purge=true`, null, "DELETE");
        }
      });

    /** Submits a job file without waiting for its allocations. */
    const run = async (id, hcl, namespace = "default") => {
      own(id, namespace);
      await stead(["job", "run", "-detach", `-namespace=${namespace}`, "-"], hcl);
    };

    /** Waits until an allocation of the job's latest version is running, and returns it. */
    const running = async (id, namespace = "default") => {
      let found;
      const isRunning = async () => {
        const { Version } = await api(path(id, namespace));
        const allocs = await api(path(id, namespace, "/allocations"));
        found = allocs.find((it) => it.JobVersion === Version && it.DesiredStatus === "run" && it.ClientStatus === "running");
        return found ? "running" : JSON.stringify(allocs.map((it) => it.TaskStates));
      };
      await expect.poll(isRunning, { message: `${id} is running`, intervals: [100] }).toBe("running");
      return found;
    };

    await use({ own, run, running });
  },
});
