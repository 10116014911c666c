// Adds line numbers and highlighting to read-only HCL, JSON or YAML.

import { element } from "./dom.js";
import { YAML, highlight } from "./highlight.js";

/** A longer text stays plain, because every token is an element. */
const MAX_LINES = 5000;

/**
 * @param {HTMLElement} root
 * @returns {void}
 */
export function mount(root) {
  const lines = (root.textContent ?? "").replace(/\n$/, "").split("\n");
  if (lines.length > MAX_LINES) return;
  let state = root.closest("[data-language=yaml]") ? YAML : "";
  root.replaceChildren(...lines.map((line) => {
    const row = element("span", "source-line");
    state = highlight(row, line, state);
    row.append("\n");
    return row;
  }));
}
