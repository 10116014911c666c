// Scrolls the result of a form's test into view, and hides it once it is outdated.

/**
 * @param {HTMLElement} root
 * @param {AbortSignal} signal
 * @returns {void}
 */
export function mount(root, signal) {
  root.scrollIntoView({ block: "nearest" });
  const form = root.closest("form");
  form?.addEventListener("input", () => (root.hidden = true), { signal });
  form?.addEventListener("submit", ({ submitter }) => (root.hidden = !root.contains(submitter)), { signal });
}
