// Shows, copies and edits the items of a variable. Each value is requested when it is needed.

import { copyText, element, find, parse } from "./dom.js";
import { post } from "./forms.js";
import { toast } from "./toast.js";

/**
 * @param {HTMLElement} root Has the query string that names the variable in `data-keep`.
 * @param {HTMLElement} row
 * @returns {Promise<string | undefined>} The value, or nothing after an error was shown.
 */
async function valueOf(root, row) {
  const fields = new URLSearchParams(root.dataset.keep);
  fields.set("item", row.dataset.item ?? "");
  const outcome = await post(root.dataset.reveal ?? "/ui/variables/reveal", fields);
  if (outcome.html) return /** @type {string} */ (JSON.parse(parse(outcome.html).textContent ?? ""));
  toast("bad", [outcome.error, outcome.hint].filter(Boolean).join("\n"));
  return undefined;
}

/** @param {HTMLTextAreaElement} area */
function fit(area) {
  area.rows = Math.min(area.value.split("\n").length, 16);
}

/**
 * @param {HTMLElement} root
 * @param {HTMLElement} row
 * @param {HTMLElement} button
 * @returns {Promise<void>}
 */
async function useValue(root, row, button) {
  const value = await valueOf(root, row);
  if (value === undefined) return;
  if (button.dataset.do === "copy") {
    if (await copyText(value)) toast("good", "Copied.");
    else toast("bad", "The browser did not allow copying. Show the value and select it instead.");
  } else if (button.dataset.do === "toggle" && button.ariaPressed !== "true") {
    const output = find(row, "pre", HTMLElement);
    find(output, "span", HTMLElement).hidden = true;
    output.append(value ? element("span", "", value) : element("span", "muted", "Empty"));
    button.ariaPressed = "true";
  } else if (button.dataset.do === "load" && button.isConnected) {
    const area = find(row, "textarea", HTMLTextAreaElement);
    [area.value, area.hidden] = [value, false];
    find(row, "[name=hidden]", HTMLInputElement).value = "";
    fit(area);
    button.remove();
    if (!root.querySelector("[data-do=load-all]:focus, input[type=search]:focus, textarea:focus")) area.focus();
  }
}

/**
 * Shows the values that the search has left, and stops at the first error.
 * @param {HTMLElement} root
 * @returns {Promise<void>}
 */
async function loadAll(root) {
  for (const row of root.querySelectorAll("li")) {
    const button = row.querySelector("[data-do=load]");
    if (row.hidden || !(button instanceof HTMLElement)) continue;
    await useValue(root, row, button);
    if (button.isConnected) return;
  }
}

/**
 * Filters the stored rows by name and shown value. Hidden rows are still submitted.
 * @param {HTMLElement} root
 * @param {HTMLInputElement} search
 * @returns {void}
 */
function startSearch(root, search) {
  search.addEventListener("keydown", (event) => event.key === "Enter" && event.preventDefault());
  search.addEventListener("input", (event) => {
    // A search is not an unsaved change.
    event.stopPropagation();
    for (const row of root.querySelectorAll("li")) {
      const text = `${row.dataset.item} ${row.querySelector("textarea")?.value}`.toLowerCase();
      row.hidden = "item" in row.dataset && !text.includes(search.value.trim().toLowerCase());
    }
  });
}

/**
 * @param {HTMLElement} root
 * @returns {void}
 */
export function mount(root) {
  const search = root.querySelector("input[type=search]");
  if (search instanceof HTMLInputElement) startSearch(root, search);
  root.addEventListener("input", ({ target }) => target instanceof HTMLTextAreaElement && fit(target));
  root.addEventListener("click", ({ target }) => {
    const button = target instanceof Element ? target.closest("[data-do]") : null;
    if (!(button instanceof HTMLElement)) return;
    const row = button.closest("li");
    if (button.dataset.do === "load-all") {
      button.focus();
      loadAll(root);
    } else if (!row) {
      const list = find(root, "ul", HTMLElement);
      list.append(find(root, "template", HTMLTemplateElement).content.cloneNode(true));
      find(list, "li:last-child [name=key]", HTMLElement).focus();
    } else if (button.dataset.do === "remove") {
      row.remove();
      root.dispatchEvent(new Event("input", { bubbles: true }));
      find(root, "[data-do=add]", HTMLElement).focus();
    } else if (button.ariaPressed === "true") {
      find(row, "pre > :last-child", HTMLElement).remove();
      find(row, "pre > span", HTMLElement).hidden = false;
      button.ariaPressed = "false";
    } else {
      useValue(root, row, button);
    }
  });
}
