// The checks that every other test relies on must themselves detect something.

import { expect, test } from "../fixtures.js";

test("the fixtures report every kind of fault", async ({ page, faults }) => {
  faults.allow(/./);
  await page.goto("/ui/login");
  await page.evaluate(() => {
    console.error("on purpose");
    document.body.setAttribute("style", "color: red");
    addEventListener("click", () => null.missing);
    document.body.click();
    alert("on purpose");
  });
  await page.goto(page.url().replace("127.0.0.1", "localhost"));
  const kinds = ["console error: on purpose", "CSP violation", "uncaught exception", "dialog: alert", "another origin"];
  await expect.poll(() => kinds.filter((kind) => !faults.found.some((fault) => fault.includes(kind)))).toEqual([]);
});
