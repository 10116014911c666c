// Reads the keyboard, input methods and the clipboard through a text area at the cursor.

import { copyText, find } from "./dom.js";
import { encodeKey, encodePaste, normalize } from "./terminal-keys.js";
import { selectedText } from "./terminal-screen.js";
import { toast } from "./toast.js";

const MAX_PASTE_BYTES = 2 ** 20;

/**
 * @param {HTMLElement} root
 * @param {import("./terminal-keys.js").Modes} modes Changes with each frame.
 * @param {(text: string) => void} send
 * @returns {void}
 */
export function startInput(root, modes, send) {
  const area = find(root, "textarea", HTMLTextAreaElement);
  const scroller = find(root, ".terminal-scroll", HTMLElement);
  const ctrl = find(root, "[data-key=Control]", HTMLElement);
  const focus = () => area.focus({ preventScroll: true });
  /** Sends a key, to which a pressed Ctrl button applies once. */
  const press = (/** @type {import("./terminal-keys.js").Key} */ key) => {
    const text = encodeKey({ ...key, ctrlKey: key.ctrlKey || ctrl.ariaPressed === "true" }, modes);
    if (text === undefined) return false;
    ctrl.ariaPressed = "false";
    send(text);
    return true;
  };

  scroller.addEventListener("click", () => getSelection()?.isCollapsed && focus());
  scroller.addEventListener("keydown", (event) => {
    // 229 is a key that an input method or a phone's keyboard handles.
    if (area.disabled || event.isComposing || event.keyCode === 229) return;
    const key = normalize(event);
    const letter = key.ctrlKey && !key.altKey ? key.key.toLowerCase() : "";
    if (letter === "v" || (key.shiftKey && key.key === "Insert") || (event.metaKey && key.key === "v")) return focus();
    if (event.metaKey || (key.ctrlKey && key.key === "Insert")) return;
    if (key.key === "Tab" && (key.shiftKey || event.target !== area)) return;
    if (letter === "c" && (key.shiftKey || selectedText(scroller))) {
      const text = selectedText(scroller);
      if (text) copyText(text).then(() => getSelection()?.removeAllRanges()).then(focus);
    } else if (key.shiftKey && /^Page(Up|Down)$/.test(key.key)) {
      scroller.scrollBy(0, scroller.clientHeight * (key.key === "PageUp" ? -0.9 : 0.9));
    } else if (press(key)) {
      focus();
    } else {
      return;
    }
    event.preventDefault();
  });
  scroller.addEventListener("copy", (event) => {
    const text = selectedText(scroller);
    if (!text) return;
    event.clipboardData?.setData("text/plain", text);
    event.preventDefault();
  });
  scroller.addEventListener("paste", (event) => {
    event.preventDefault();
    const text = event.clipboardData?.getData("text/plain") ?? "";
    if (new Blob([text]).size > MAX_PASTE_BYTES) toast("bad", "Nothing was pasted: the limit is 1 MiB.");
    else if (text) send(encodePaste(text, modes));
  });
  readText(area, (text) => {
    if ([...text].length !== 1 || !press({ key: text })) send(text);
  });

  ctrl.ariaPressed = "false";
  for (const button of root.querySelectorAll("[data-key]")) {
    // Keeps the phone's keyboard open.
    button.addEventListener("pointerdown", (event) => event.preventDefault());
    button.addEventListener("click", () => {
      if (button === ctrl) ctrl.ariaPressed = String(ctrl.ariaPressed !== "true");
      else press({ key: button.getAttribute("data-key") ?? "" });
      focus();
    });
  }
}

/**
 * Reports text that arrives without key events. A phone's keyboard composes every word, so there
 * each change is sent at once, and a correction becomes backspaces.
 * @param {HTMLTextAreaElement} area
 * @param {(text: string) => void} type
 * @returns {void}
 */
function readText(area, type) {
  const isPhone = matchMedia("(pointer: coarse)").matches;
  /** @type {string[]} */
  let sent = [];
  const flush = (/** @type {boolean} */ isComposing) => {
    area.classList.toggle("composing", isComposing && !isPhone);
    if (isComposing && !isPhone) return;
    const typed = [...area.value];
    let same = 0;
    while (same < sent.length && sent[same] === typed[same]) same++;
    const text = "\x7f".repeat(sent.length - same) + typed.slice(same).join("").replaceAll("\n", "\r");
    sent = isComposing ? typed : [];
    if (!isComposing) area.value = "";
    if (text) type(text);
  };
  area.addEventListener("input", (event) => flush(event instanceof InputEvent && event.isComposing));
  area.addEventListener("compositionend", () => flush(false));
  area.addEventListener("beforeinput", (event) => {
    if (event.inputType === "deleteContentBackward" && !area.value) type("\x7f");
  });
}
