// The entry point of the UI's script. The agent renders all pages; the script updates them.

import { copyText, localizeTimes, on } from "./dom.js";
import { startForms } from "./forms.js";
import { startJump } from "./jump.js";
import { startLiveUpdates } from "./live.js";
import { showStoredToast, toast } from "./toast.js";
import { syncWidgets } from "./widgets.js";

const THEME_COOKIE_SECS = 365 * 24 * 3600;

on("click", "[data-open]", (button) => {
  const dialog = document.getElementById(button.dataset.open ?? "");
  if (dialog instanceof HTMLDialogElement) dialog.showModal();
});

on("click", "[data-close]", (button) => button.closest("dialog")?.close());

on("click", "[data-copy]", async (button) => {
  if (await copyText(button.dataset.copy ?? "")) toast("good", "Copied.");
  else toast("bad", "The browser did not allow copying. Select the text instead.");
});

on("click", "tr:has(.row-link)", (row, event) => {
  const isControl = event.target instanceof Element && event.target.closest("a, button, input, summary, dialog");
  const link = row.querySelector(".row-link");
  if (!isControl && getSelection()?.isCollapsed && link instanceof HTMLElement) link.click();
});

on("click", "#menu-button", (button) => {
  button.ariaExpanded = String(button.ariaExpanded !== "true");
});

on("click", "#theme-button", () => {
  const root = document.documentElement;
  const system = matchMedia("(prefers-color-scheme: dark)").matches ? "dark" : "light";
  const theme = (root.dataset.theme ?? system) === "dark" ? "light" : "dark";
  root.dataset.theme = theme;
  // Choosing the system's theme means following the system again.
  const lifetime = theme === system ? 0 : THEME_COOKIE_SECS;
  document.cookie = `stead_theme=${theme}; Path=/ui; Max-Age=${lifetime}; SameSite=Lax`;
});

localizeTimes(document);
startForms();
startJump();
startLiveUpdates();
syncWidgets();
showStoredToast();
