// Adds line numbers and highlighting to read-only HCL or JSON.

import { element } from "./dom.js";
import { highlight } from "./highlight.js";

/** A longer text stays plain, because every token is an element. */
const MAX_LINES = 5000;

/**
 * @param {HTMLElement} root
 * @returns {void}
 */
export function mount(root) {
  const lines = (root.textContent ?? "").replace(/\n$/, "").split("\n");
  if (lines.length > MAX_LINES) return;
  let state = "";
  root.replaceChildren(...lines.map((line) => {
    const row = element("span", "source-line");
    state = highlight(row, line, state);
    row.append("\n");
    return row;
  }));
}
