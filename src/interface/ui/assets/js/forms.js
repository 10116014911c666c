// Submits forms without leaving the page, so that an error never loses what the user typed.

import { ORIGIN_KEY_ITEM, csrfToken, element, find, on, originKey, parse } from "./dom.js";
import { refresh } from "./live.js";
import { toast, toastAfterNavigation } from "./toast.js";
import { syncWidgets } from "./widgets.js";

const FILTER_DELAY_MS = 120;
const UPLOAD_PART_BYTES = 1024 * 1024;

/** @typedef {Partial<Record<"message" | "location" | "html" | "originKey" | "error" | "hint", string | null>>} Outcome */

/**
 * Forms with `data-guard` whose changes have not been saved.
 * @type {Set<Element>}
 */
const unsaved = new Set();

/** @returns {void} */
export function startForms() {
  on("submit", "form[method=post]", (form, event) => {
    event.preventDefault();
    if (form instanceof HTMLFormElement) submit(form, event.submitter);
  });
  on("input", "form[data-guard]", (form) => unsaved.add(form));
  window.addEventListener("beforeunload", (event) => {
    if (unsaved.size > 0) event.preventDefault();
  });

  let timer = 0;
  on("submit", "form[data-filter]", (_, event) => event.preventDefault());
  on("input", "form[data-filter]", (form) => {
    clearTimeout(timer);
    timer = setTimeout(() => form instanceof HTMLFormElement && filter(form), FILTER_DELAY_MS);
  });
  on("click", "a[data-filter]", (link, event) => {
    if (event.ctrlKey || event.metaKey || event.shiftKey) return;
    event.preventDefault();
    history.replaceState(null, "", link.getAttribute("href"));
    refresh();
  });
}

/**
 * @param {HTMLFormElement} form
 * @param {HTMLElement | null} [button]
 * @returns {URLSearchParams}
 */
function fieldsOf(form, button) {
  const fields = new URLSearchParams();
  for (const [name, value] of new FormData(form, button)) {
    if (typeof value === "string") fields.append(name, value);
  }
  return fields;
}

/**
 * Copies the form's fields into the page's URL.
 * @param {HTMLFormElement} form
 * @returns {void}
 */
function filter(form) {
  const url = new URL(location.href);
  url.searchParams.delete("page");
  for (const input of form.querySelectorAll("[name]")) {
    url.searchParams.delete(input.getAttribute("name") ?? "");
  }
  for (const [name, value] of fieldsOf(form)) if (value) url.searchParams.append(name, value);
  history.replaceState(null, "", url);
  refresh();
}

/**
 * @param {HTMLElement} button A button with `data-confirm` and `data-confirm-text`.
 * @returns {Promise<boolean>}
 */
export function confirm(button) {
  const dialog = find(document, "#confirm", HTMLDialogElement);
  const accept = find(dialog, "#confirm-button", HTMLElement);
  find(dialog, "h2", HTMLElement).textContent = button.dataset.confirm ?? "";
  find(dialog, "p", HTMLElement).textContent = button.dataset.confirmText ?? "";
  accept.textContent = button.ariaLabel ?? button.textContent;
  accept.className = button.matches(".danger") ? "button danger solid" : "button primary";
  dialog.returnValue = "";
  dialog.showModal();
  return new Promise((resolve) => {
    dialog.addEventListener("close", () => resolve(dialog.returnValue === "confirm"), { once: true });
  });
}

/**
 * @param {string} url
 * @param {URLSearchParams} body
 * @returns {Promise<Outcome>}
 */
export async function post(url, body) {
  const send = () => {
    const headers = { "x-stead-csrf": csrfToken(), "x-stead-origin-key": originKey() };
    return fetch(url, { method: "POST", headers, body });
  };
  try {
    let response = await send();
    // After a login in another tab, this page has the token of the previous session.
    if (response.status === 403 && (await renewCsrfToken())) response = await send();
    /** @type {Outcome} */
    const outcome = await response.json();
    if (outcome.originKey) localStorage.setItem(ORIGIN_KEY_ITEM, outcome.originKey);
    return outcome;
  } catch {
    return { error: "The agent did not respond.", hint: "Check whether the change was applied before you retry." };
  }
}

/**
 * Posts a form once for each part of a file. Closing its dialog cancels the upload.
 * @param {HTMLFormElement} form
 * @param {string} url
 * @param {URLSearchParams} fields
 * @param {File} file
 * @returns {Promise<Outcome>}
 */
async function upload(form, url, fields, file) {
  const progress = find(form, "[data-progress]", HTMLElement);
  const id = crypto.getRandomValues(new Uint32Array(4)).join("-");
  unsaved.add(form);
  try {
    for (let offset = 0; form.closest("dialog[open]"); offset += UPLOAD_PART_BYTES) {
      progress.textContent = `Uploading… ${Math.floor((100 * offset) / (file.size || 1))} %`;
      const end = offset + UPLOAD_PART_BYTES;
      const raw = new Uint8Array(await file.slice(offset, end).arrayBuffer());
      const bytes = btoa(Array.from(raw, (byte) => String.fromCharCode(byte)).join(""));
      const part = { id, offset, bytes, name: file.name, size: file.size, more: end < file.size };
      for (const [name, value] of Object.entries(part)) fields.set(name, String(value));
      const outcome = await post(url, fields);
      if (outcome.error || !part.more) return outcome;
    }
    return { message: "Cancelled the upload." };
  } catch {
    return { error: "The browser cannot read the file.", hint: "Choose it again." };
  } finally {
    progress.textContent = "";
    unsaved.delete(form);
  }
}

/** @returns {Promise<boolean>} Whether the token has changed. */
async function renewCsrfToken() {
  const page = parse(await (await fetch("/ui/login")).text());
  const token = page.querySelector("meta[name=csrf-token]")?.getAttribute("content");
  if (!token || token === csrfToken()) return false;
  find(document, "meta[name=csrf-token]", HTMLMetaElement).content = token;
  return true;
}

/**
 * @param {HTMLFormElement} form
 * @param {HTMLElement | null} button
 * @returns {Promise<void>}
 */
async function submit(form, button) {
  if (form.ariaBusy === "true") return;
  // Read now: a live update can change the form while the confirmation is open.
  const url = button?.getAttribute("formaction") ?? form.getAttribute("action") ?? "";
  const fields = fieldsOf(form, button);
  const targetId = form.getAttribute("data-target") ?? "";
  if (button?.dataset.confirm && !(await confirm(button))) return;
  form.ariaBusy = "true";
  const input = form.querySelector("[data-upload]");
  const file = input instanceof HTMLInputElement ? input.files?.[0] : undefined;
  const outcome = await (file ? upload(form, url, fields, file) : post(url, fields));
  const errors = form.querySelector(".form-error");
  errors?.replaceChildren();
  if (outcome.location) {
    unsaved.delete(form);
    if (outcome.message) toastAfterNavigation(outcome.message);
    location.assign(outcome.location);
  }
  form.ariaBusy = null;
  if (outcome.location) return;
  if (outcome.error) {
    const text = [outcome.error, outcome.hint].filter(Boolean).join("\n");
    if (errors) errors.append(element("p", "notice bad prewrap", text));
    else toast("bad", text);
    errors?.scrollIntoView({ block: "nearest" });
    return;
  }
  if (typeof outcome.html === "string") {
    const target = document.getElementById(targetId);
    target?.replaceChildren(parse(outcome.html));
    syncWidgets();
    target?.dispatchEvent(new Event("result", { bubbles: true }));
    if (target && form.closest("dialog")?.contains(target)) return;
  }
  if (outcome.message) {
    unsaved.delete(form);
    toast("good", outcome.message);
  }
  const dialog = form.closest("dialog");
  if (dialog) form.reset();
  dialog?.close();
  refresh();
}
