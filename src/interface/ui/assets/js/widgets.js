// Loads the module of each element with `data-widget`, and calls its `mount` function once.

/** @typedef {{ mount(root: HTMLElement, removed: AbortSignal): void }} Widget */

/** @type {Map<HTMLElement, AbortController>} */
const mounted = new Map();

/**
 * Mounts new widgets, and signals those that have left the document.
 * @returns {void}
 */
export function syncWidgets() {
  for (const [root, controller] of mounted) {
    if (root.isConnected) continue;
    controller.abort();
    mounted.delete(root);
  }
  for (const root of document.querySelectorAll("[data-widget]")) {
    if (!(root instanceof HTMLElement) || mounted.has(root)) continue;
    const controller = new AbortController();
    mounted.set(root, controller);
    import(`./${root.dataset.widget}.js`).then((/** @type {Widget} */ widget) => {
      if (!controller.signal.aborted) widget.mount(root, controller.signal);
    });
  }
}
