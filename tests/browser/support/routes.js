// The UI's route table, read from its source, so that a new page or action cannot escape the tests.

import { readdirSync, readFileSync } from "node:fs";

const PAGES_DIR = new URL("../../../src/interface/ui/pages/", import.meta.url);

const source = readdirSync(PAGES_DIR, { recursive: true })
  .filter((name) => name.endsWith(".rs"))
  .map((name) => readFileSync(new URL(name, PAGES_DIR), "utf8"))
  .join("");

/** Returns the patterns of the routes that a macro of src/interface/ui/route.rs defines, most specific first. */
function patterns(macro) {
  const found = [...source.matchAll(new RegExp(`\\b${macro}!\\(\\s*"([^"]*)"`, "g"))].map((match) => match[1]);
  const wildcards = (pattern) => pattern.split("*").length;
  return found.filter((pattern) => pattern !== "**").sort((a, b) => wildcards(a) - wildcards(b));
}

export const PAGES = patterns("page");
export const ACTIONS = patterns("action");

/** Returns the pattern among `candidates` that matches a URL, if any. */
export function routeOf(url, candidates = PAGES) {
  const path = new URL(url, "http://localhost").pathname.replace(/^\/ui\/?/, "").replace(/\/$/, "");
  const toRegExp = (pattern) => new RegExp(`^${pattern.replace(/\*\*?/g, (it) => (it === "*" ? "[^/]+" : ".+"))}$`);
  return candidates.find((pattern) => toRegExp(pattern).test(path));
}
