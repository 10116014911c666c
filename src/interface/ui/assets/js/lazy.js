// Fills an element once from the URL in its `data-keep`, and again for a button with `data-reload`.

import { element, parse } from "./dom.js";

/** A browser opens six connections to a host, and the page needs some itself. */
const queues = [Promise.resolve(), Promise.resolve()];

/**
 * @param {HTMLElement} root
 * @param {AbortSignal} removed
 * @returns {void}
 */
export function mount(root, removed) {
  const placeholder = [...root.childNodes];
  const load = async () => {
    try {
      const response = await fetch(root.dataset.keep ?? "", { signal: removed, redirect: "manual" });
      if (!response.ok) throw new Error(response.statusText);
      root.replaceChildren(parse(await response.text()));
    } catch {
      root.replaceChildren(element("span", "muted", "Failed to load."));
    }
    root.ariaBusy = null;
  };
  const enqueue = () => queues.push(/** @type {Promise<void>} */ (queues.shift()).then(load));
  document.addEventListener("click", ({ target }) => {
    const button = target instanceof Element ? target.closest("[data-reload]") : null;
    if (button?.getAttribute("data-reload") !== root.id || root.ariaBusy) return;
    root.ariaBusy = "true";
    root.replaceChildren(...placeholder);
    enqueue();
  }, { signal: removed });
  enqueue();
}
