// The form that plans and applies a change: opens files, and tracks whether the plan is current.

import { element, find } from "./dom.js";
import { confirm } from "./forms.js";
import { replace } from "./indent.js";
import { toast } from "./toast.js";

/**
 * @param {HTMLElement} form
 * @returns {void}
 */
export function mount(form) {
  if (!(form instanceof HTMLFormElement)) return;
  trackPlan(form);
  const source = form.querySelector("textarea[name=source]");
  if (!(source instanceof HTMLTextAreaElement)) return;
  const { language } = form.dataset;
  if (language !== "text") source.placeholder = language === "yaml" ? "services: …" : 'job "name" { … }';
  const picker = find(form, "input[type=file]", HTMLInputElement);
  const maxBytes = Number(picker.dataset.maxBytes);
  find(form, "#open-file", HTMLElement).addEventListener("click", () => picker.click());
  picker.addEventListener("change", async () => {
    await open(picker.files?.[0], source, maxBytes);
    picker.value = "";
  });
  // Without this, the browser would leave the page to show a dropped file.
  document.addEventListener("dragover", (event) => {
    if (event.dataTransfer?.types.includes("Files")) event.preventDefault();
  });
  document.addEventListener("drop", (event) => {
    const file = event.dataTransfer?.files[0];
    if (!file) return;
    event.preventDefault();
    open(file, event.target instanceof HTMLTextAreaElement ? event.target : source, maxBytes);
  });
}

/**
 * Disables Apply while the text differs from the planned one. The agent checks this too.
 * @param {HTMLFormElement} form
 * @returns {void}
 */
function trackPlan(form) {
  const plan = find(form, "#plan", HTMLElement);
  const fields = "textarea, select, input[type=text], input:checked:not([name=risk])";
  const read = () => JSON.stringify([...form.querySelectorAll(fields)].map((field) => Reflect.get(field, "value")));
  let submitted = read();
  let planned = submitted;
  const update = () => {
    const apply = plan.querySelector("#apply");
    const isOutdated = apply !== null && read() !== planned;
    find(form, "#plan-outdated", HTMLElement).hidden = !isOutdated;
    find(form, "#plan-button", HTMLElement).classList.toggle("primary", !apply || isOutdated);
    // A button with a tooltip is disabled for lack of a permission.
    if (apply instanceof HTMLButtonElement && !apply.title) apply.disabled = isOutdated;
  };
  form.addEventListener("submit", () => {
    if (form.ariaBusy !== "true") submitted = read();
  });
  form.addEventListener("input", update);
  plan.addEventListener("result", () => {
    planned = submitted;
    update();
    find(form, "#plan-status", HTMLElement).textContent = plan.querySelector("h2, strong")?.textContent ?? "";
    plan.firstElementChild?.scrollIntoView({ block: "nearest" });
  });
}

/**
 * Replaces the text of an editor with that of a file.
 * @param {File | undefined} file
 * @param {HTMLTextAreaElement} area
 * @param {number} maxBytes
 * @returns {Promise<void>}
 */
async function open(file, area, maxBytes) {
  if (!file) return;
  if (file.size > maxBytes) return toast("bad", `${file.name} is larger than ${maxBytes / 2 ** 20} MiB.`);
  let text;
  try {
    const bytes = new Uint8Array(await file.arrayBuffer());
    // PowerShell writes UTF-16.
    const encoding = bytes[0] === 0xff ? "utf-16le" : bytes[0] === 0xfe ? "utf-16be" : "utf-8";
    text = new TextDecoder(encoding, { fatal: true }).decode(bytes);
  } catch {
    return toast("bad", `${file.name} is not a text file in UTF-8 or UTF-16.`);
  }
  const isEdited = area.value.trim() !== "" && area.value !== area.defaultValue;
  const question = element("button", "danger", "Replace");
  question.dataset.confirm = "Replace your text?";
  question.dataset.confirmText = `${file.name} takes the place of the text that you have edited.`;
  if (isEdited && !(await confirm(question))) return;
  replace(area, 0, area.value.length, text.replace(/\r\n?/g, "\n"));
  area.setSelectionRange(0, 0);
  area.scrollTo(0, 0);
}
