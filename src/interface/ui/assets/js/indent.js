// Indentation in a text area. All edits go through the browser, so that they can be undone.

const INDENT = "  ";

/**
 * Replaces a range of the text as one step of the undo history.
 * @param {HTMLTextAreaElement} area
 * @param {number} start
 * @param {number} end
 * @param {string} text
 * @returns {void}
 */
export function replace(area, start, end, text) {
  if (start === end && !text) return;
  area.focus();
  area.setSelectionRange(start, end);
  // Chromium inserts each line separately, which takes minutes for a long text.
  const isShort = text.split("\n", 500).length < 500;
  if (isShort && document.execCommand(text ? "insertText" : "delete", false, text)) return;
  area.setRangeText(text, start, end, "end");
  area.dispatchEvent(new Event("input", { bubbles: true }));
}

/**
 * @param {string} text
 * @param {number} position
 * @returns {number}
 */
function lineStart(text, position) {
  return position === 0 ? 0 : text.lastIndexOf("\n", position - 1) + 1;
}

/**
 * Indents or outdents the selected lines. Without a selection, indenting inserts spaces.
 * @param {HTMLTextAreaElement} area
 * @param {"in" | "out"} direction
 * @returns {void}
 */
export function shift(area, direction) {
  const { value, selectionStart: from, selectionEnd: to } = area;
  if (from === to && direction === "in") return replace(area, from, to, INDENT);
  const start = lineStart(value, from);
  const lineEnd = value.indexOf("\n", from === to ? to : to - 1);
  const before = value.slice(start, lineEnd < 0 ? value.length : lineEnd);
  const after = direction === "in" ? before.replace(/^(?=.)/gm, INDENT) : before.replace(/^( {1,2}|\t)/gm, "");
  if (after === before) return;
  replace(area, start, start + before.length, after);
  const end = Math.max(start, to + after.length - before.length);
  area.setSelectionRange(from === to ? end : start, end);
}

/**
 * Keeps the indentation on a new line, and adjusts it around brackets.
 * @param {HTMLTextAreaElement} area
 * @param {InputEvent} event A `beforeinput` event, which phone keyboards send too.
 * @returns {void}
 */
export function autoIndent(area, event) {
  const isBreak = event.inputType === "insertLineBreak";
  const isClosing = event.inputType === "insertText" && /^[}\]]$/.test(event.data ?? "");
  if (!event.cancelable || !(isBreak || isClosing)) return;
  const { value, selectionStart: from, selectionEnd: to } = area;
  const before = value.slice(lineStart(value, from), from);
  const indent = /^[ \t]*/.exec(before)?.[0] ?? "";
  if (isClosing) {
    if (before !== indent || !indent.endsWith(INDENT)) return;
    event.preventDefault();
    return replace(area, from - INDENT.length, to, event.data ?? "");
  }
  const isOpening = /[{[(]$/.test(before.trimEnd());
  // The browser's own line break scrolls the cursor into view.
  if (!indent && !isOpening) return;
  event.preventDefault();
  const opened = `\n${indent}${isOpening ? INDENT : ""}`;
  const closed = isOpening && /[}\])]/.test(value.charAt(to)) ? `\n${indent}` : "";
  replace(area, from, to, opened + closed);
  area.setSelectionRange(from + opened.length, from + opened.length);
}
