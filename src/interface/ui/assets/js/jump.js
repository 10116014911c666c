// Keyboard navigation: the jump-to search, and `g` followed by a section's key.

import { find, parse } from "./dom.js";

const SEARCH_DELAY_MS = 80;
const SEQUENCE_MS = 1500;

/** @returns {void} */
export function startJump() {
  const dialog = document.getElementById("jump");
  if (!(dialog instanceof HTMLDialogElement)) return;
  startSearch(dialog);
  let sequenceEnd = 0;
  document.addEventListener("keydown", (event) => {
    if (event.defaultPrevented || document.querySelector("dialog[open]")) return;
    // A control of a dialog that has just closed keeps the focus until the browser's next frame.
    if (event.target instanceof HTMLElement && event.target.closest("dialog")) event.target.blur();
    const isTyping = document.activeElement?.matches("input, textarea, select");
    const hasModifier = event.ctrlKey || event.metaKey;
    const isPlain = !isTyping && !hasModifier && !event.altKey;
    if ((event.key === "k" && hasModifier) || (event.key === "/" && isPlain)) {
      event.preventDefault();
      find(document, "[data-open=jump]", HTMLElement).click();
    } else if (isPlain && event.timeStamp < sequenceEnd) {
      sequenceEnd = 0;
      const link = document.querySelector(`#menu a[data-key="${CSS.escape(event.key)}"]`);
      if (link instanceof HTMLElement) link.click();
    } else if (isPlain && event.key === "g") {
      sequenceEnd = event.timeStamp + SEQUENCE_MS;
    }
  });
}

/**
 * @param {HTMLDialogElement} dialog
 * @returns {void}
 */
function startSearch(dialog) {
  const input = find(dialog, "input", HTMLInputElement);
  const results = find(dialog, "#jump-results", HTMLElement);
  let selected = 0;
  let timer = 0;
  /** @type {string | undefined} The text that the results are for. */
  let shown;

  const select = (/** @type {number} */ position) => {
    const links = [...results.querySelectorAll("a")];
    selected = (position + links.length) % links.length || 0;
    links.forEach((link, index) => (link.ariaSelected = String(index === selected)));
    input.setAttribute("aria-activedescendant", links[selected]?.id ?? "");
    links[selected]?.scrollIntoView({ block: "nearest" });
  };
  const search = async () => {
    clearTimeout(timer);
    const text = input.value;
    const response = await fetch(`/ui/search?q=${encodeURIComponent(text)}`).catch(() => undefined);
    const html = response?.ok && !response.redirected ? await response.text() : "";
    if (text !== input.value) return;
    results.replaceChildren(parse(html));
    // A second response for the same text keeps the selection.
    select(shown === text ? selected : 0);
    shown = text;
  };

  input.addEventListener("focus", () => {
    input.select();
    selected = 0;
    search();
  });
  input.addEventListener("input", () => {
    clearTimeout(timer);
    timer = setTimeout(search, SEARCH_DELAY_MS);
  });
  input.addEventListener("keydown", async (event) => {
    if (event.isComposing || !["ArrowDown", "ArrowUp", "Enter"].includes(event.key)) return;
    event.preventDefault();
    if (event.key !== "Enter") return select(selected + (event.key === "ArrowDown" ? 1 : -1));
    if (shown !== input.value) await search();
    // The user may have typed more or closed the dialog since.
    if (shown === input.value && dialog.open) results.querySelectorAll("a")[selected]?.click();
  });
  dialog.addEventListener("click", (event) => event.target === dialog && dialog.close());
}
