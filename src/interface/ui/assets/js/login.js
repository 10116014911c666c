// Sends the secret in the page's URL, a one-time token or an OIDC code, and removes it from there.

import { find } from "./dom.js";

const SECRET_FIELDS = ["ott", "code", "state", "iss", "session_state"];

/**
 * @param {HTMLElement} form A form that is sent without a click if it has `data-submit`, or a field to focus.
 * @param {AbortSignal} removed
 * @returns {void}
 */
export function mount(form, removed) {
  if (!(form instanceof HTMLFormElement)) {
    form.focus();
    return;
  }
  if (form.querySelector("input[name=link]")) {
    // An invitation stays in the URL until it is used, so that the page can be reloaded.
    form.addEventListener("formdata", ({ formData }) => {
      formData.set("link", new URLSearchParams(location.hash.slice(1)).get("link") ?? "");
    });
    find(form, "button", HTMLButtonElement).disabled = false;
    return;
  }
  const input = form.querySelector("input[name=ott]");
  const start = () => {
    const url = new URL(location.href);
    if (input instanceof HTMLInputElement) {
      const token = new URLSearchParams(url.hash.slice(1)).get("ott") ?? url.searchParams.get("ott");
      if (!token) return;
      input.value = token;
    }
    url.hash = "";
    for (const name of SECRET_FIELDS) url.searchParams.delete(name);
    history.replaceState(null, "", url);
    form.hidden = false;
    if (form.dataset.submit !== undefined) form.requestSubmit();
  };
  // A link that is pasted into a tab with the login page changes only the fragment.
  if (input) window.addEventListener("hashchange", start, { signal: removed });
  start();
}
