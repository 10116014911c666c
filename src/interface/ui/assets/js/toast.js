// Short messages in a corner of the window.

import { element, find } from "./dom.js";

const SUCCESS_MS = 5000;
const MAX_TOASTS = 4;
const STORAGE_KEY = "stead-toast";

/**
 * Shows a message. An error stays until it is dismissed.
 * @param {"good" | "bad"} tone
 * @param {string} text
 * @returns {void}
 */
export function toast(tone, text) {
  const list = find(document, "#toasts", HTMLElement);
  const item = element("div", `toast ${tone}`);
  const close = element("button", "button quiet small", "✕");
  close.ariaLabel = "Dismiss";
  close.addEventListener("click", () => item.remove());
  item.append(element("p", "prewrap", text), close);
  list.append(item);
  if (list.children.length > MAX_TOASTS) list.firstElementChild?.remove();
  if (tone === "good") setTimeout(() => item.remove(), SUCCESS_MS);
}

/**
 * Shows a message on the next page.
 * @param {string} text
 * @returns {void}
 */
export function toastAfterNavigation(text) {
  sessionStorage.setItem(STORAGE_KEY, text);
}

/** @returns {void} */
export function showStoredToast() {
  const text = sessionStorage.getItem(STORAGE_KEY);
  sessionStorage.removeItem(STORAGE_KEY);
  if (text) toast("good", text);
}
