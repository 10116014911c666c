// Opens a dialog when a form puts its result into it.

/**
 * @param {HTMLElement} dialog
 * @returns {void}
 */
export function mount(dialog) {
  if (!(dialog instanceof HTMLDialogElement)) return;
  // The dialog of the form closes first, so that the focus later returns to the page.
  const open = () => queueMicrotask(() => dialog.open || dialog.showModal());
  dialog.addEventListener("result", open);
  if (dialog.hasChildNodes()) open();
}
