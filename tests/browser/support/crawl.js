// Visits pages by following their links, and checks a page's layout and accessibility.

import axe from "axe-core";

import { routeOf } from "./routes.js";

export const PHONE = { width: 360, height: 740 };

/** Waits until the page's widgets have been mounted, and have loaded their first content. */
export async function ready(page) {
  await page.waitForLoadState();
  await page.evaluate(async () => {
    const base = document.querySelector("script[type=module]").src;
    const widgets = [...document.querySelectorAll("[data-widget]")];
    await Promise.all(widgets.map((widget) => import(new URL(`${widget.dataset.widget}.js`, base))));
  });
  await page.waitForFunction(() => !document.querySelector("#log-state:is(:empty, [data-state=loading])"));
}

/** Opens a page, and waits until it is `ready`. */
export async function open(page, url) {
  const response = await page.goto(url);
  await ready(page);
  return response;
}

/**
 * Opens the `starts` and the pages that they lead to, and yields each URL while its page is open.
 * Of the links with the same `keyOf`, only the first is followed. A link without a key is ignored.
 */
export async function* crawl(page, starts, keyOf = routeOf) {
  const [queue, seen] = [[...starts], new Set(starts.map((url) => keyOf(url)))];
  for (const url of queue) {
    await open(page, url);
    yield url;
    const links = await page.evaluate(() =>
      [...document.querySelectorAll("a[href]:not([download])")]
        .filter((link) => link.origin === location.origin && link.pathname.startsWith("/ui/"))
        .map((link) => link.pathname + link.search),
    );
    for (const link of links.filter((link) => routeOf(link) !== undefined)) {
      const key = keyOf(link);
      if (key !== undefined && !seen.has(key)) queue.push(link);
      seen.add(key);
    }
  }
}

/** Returns the elements that make the page wider than a phone's screen. */
export async function overflowOnPhone(page) {
  const original = page.viewportSize();
  await page.setViewportSize(PHONE);
  const tooWide = await page.evaluate(async () => {
    await new Promise(requestAnimationFrame).then(() => new Promise(requestAnimationFrame));
    const { scrollWidth, clientWidth } = document.documentElement;
    if (scrollWidth <= clientWidth) return [];
    const atEdge = [...document.body.querySelectorAll("*")].filter((it) => Math.abs(it.getBoundingClientRect().right - scrollWidth) < 2);
    return [`${scrollWidth} px wide`, ...atEdge.slice(-2).map((it) => it.outerHTML.slice(0, 120))];
  });
  await page.setViewportSize(original);
  return tooWide;
}

/** Returns axe's serious and critical violations in both themes, for the page and for each of its dialogs. */
export async function violations(page) {
  if (!(await page.evaluate(() => "axe" in window))) await page.evaluate(axe.source);
  return page.evaluate(async () => {
    const found = [];
    const root = document.documentElement;
    const check = async (context) => {
      // The themes differ only in their colours.
      for (const [theme, runOnly] of [["light"], ["dark", ["color-contrast", "link-in-text-block"]]]) {
        root.dataset.theme = theme;
        for (const animation of document.getAnimations()) animation.cancel();
        // Preloading fetches the style sheet again, and only experimental rules need it.
        const { violations } = await window.axe.run(context, { preload: false, resultTypes: ["violations"], ...(runOnly && { runOnly }) });
        for (const { id, nodes } of violations.filter(({ impact }) => ["serious", "critical"].includes(impact))) {
          found.push(`${theme}: ${id}: ${nodes[0].html.slice(0, 200)}: ${nodes[0].failureSummary}`);
        }
      }
    };
    await check(document);
    // Rows of a table have one dialog each.
    const dialogs = new Map([...document.querySelectorAll("main dialog:not([open])")].map((it) => [it.querySelector("button:not([type])")?.textContent, it]));
    for (const dialog of dialogs.values()) {
      dialog.showModal();
      await check(dialog);
      dialog.close();
    }
    delete root.dataset.theme;
    return found;
  });
}
