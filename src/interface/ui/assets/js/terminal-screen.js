// Draws the frames of the agent's terminal emulator. `pages/terminal/screen` defines them.

import { element, find } from "./dom.js";

const MAX_SCROLLBACK_ROWS = 2000;
/** The class for each bit of a run's flags. */
const FLAGS = ["bold", "faint", "italic", "underline", "strike", "inverse", "narrow", "wide"];
const INVERSE = 1 << FLAGS.indexOf("inverse");

/** @typedef {[text: string, flags: number, foreground: number | null, background: number | null]} Run */
/** @typedef {[wraps: boolean, runs: Run[]]} Row */
/**
 * @typedef {object} Frame
 * @property {number} height
 * @property {[number, Row][]} rows
 * @property {Row[]} scrollback
 * @property {boolean} clear
 * @property {[column: number, row: number, isVisible: boolean]} cursor
 * @property {boolean} applicationKeys
 * @property {boolean} bracketedPaste
 */

/**
 * @param {number} color An index into xterm's 256 colours, or `0x1rrggbb`.
 * @returns {string}
 */
function cssColor(color) {
  if (color < 16) return `var(--ansi-${color})`;
  if (color > 255) return `#${color.toString(16).slice(1)}`;
  const level = (/** @type {number} */ divisor) => {
    const step = Math.floor((color - 16) / divisor) % 6;
    return color >= 232 ? 8 + 10 * (color - 232) : step && 55 + 40 * step;
  };
  return `rgb(${level(36)} ${level(6)} ${level(1)})`;
}

/**
 * @param {Run} run
 * @returns {Node | string}
 */
function drawRun([text, flags, foreground, background]) {
  if (!flags && foreground === null && background === null) return text;
  const span = element("span", FLAGS.filter((_, bit) => flags & (1 << bit)).join(" "), text);
  const [color, fill] = flags & INVERSE ? [background, foreground] : [foreground, background];
  if (color !== null) span.style.color = cssColor(color);
  if (fill === null) return span;
  // The 16 colours are all light, except for black, so one is unreadable on another.
  const isLight = (/** @type {number} */ index) => index > 0 && index < 16;
  const isUnreadable = !(flags & INVERSE) && isLight(fill) && (color === null || isLight(color));
  span.style.backgroundColor = isUnreadable ? `color-mix(in srgb, ${cssColor(fill)} 40%, #000)` : cssColor(fill);
  return span;
}

/**
 * @param {Row} row
 * @returns {HTMLElement}
 */
function drawRow([wraps, runs]) {
  const row = element("div", wraps ? "terminal-row wraps" : "terminal-row");
  row.append(...runs.map(drawRun));
  return row;
}

/**
 * Returns the selection as it was printed: wrapped rows are joined.
 * @param {HTMLElement} scroller
 * @returns {string}
 */
export function selectedText(scroller) {
  const selection = getSelection();
  if (!selection || selection.isCollapsed || !scroller.contains(selection.anchorNode)) return "";
  const contents = selection.getRangeAt(0).cloneContents();
  const rows = [...contents.querySelectorAll(".terminal-row")];
  if (rows.length === 0) return contents.textContent ?? "";
  const lines = rows.map((row) => (row.matches(".wraps") ? row.textContent : `${row.textContent?.trimEnd()}\n`));
  return lines.join("").replace(/\n+$/, "");
}

/** The rows, the scrollback and the cursor. */
export class Screen {
  /** @param {HTMLElement} root */
  constructor(root) {
    this.scroller = find(root, ".terminal-scroll", HTMLElement);
    this.scrollback = find(root, ".terminal-scrollback", HTMLElement);
    this.rows = find(root, ".terminal-rows", HTMLElement);
    this.cursor = find(root, ".terminal-cursor", HTMLElement);
    this.input = find(root, "textarea", HTMLElement);
    this.isAtEnd = true;
    this.scroller.addEventListener("scroll", () => {
      this.isAtEnd = this.scroller.scrollHeight - this.scroller.scrollTop - this.scroller.clientHeight < 4;
    });
  }

  /** @returns {{ cols: number, rows: number }} The number of cells that fit. */
  measure() {
    const probe = element("span", "terminal-probe", "0".repeat(100));
    this.scroller.append(probe);
    const { width, height } = probe.getBoundingClientRect();
    probe.remove();
    const fit = (/** @type {number} */ ratio) => Math.max(2, Math.floor(ratio) || 0);
    return { cols: fit((100 * this.rows.clientWidth) / width), rows: fit(this.scroller.clientHeight / height) };
  }

  /** @returns {void} */
  scrollToEnd() {
    this.isAtEnd = true;
    this.scroller.scrollTop = this.scroller.scrollHeight;
  }

  /**
   * Moves the previous session's rows to the scrollback.
   * @returns {void}
   */
  reset() {
    while (this.rows.lastElementChild?.textContent === "") this.rows.lastElementChild.remove();
    this.scrollback.append(...this.rows.children);
    this.scrollToEnd();
  }

  /**
   * @param {Frame} frame
   * @returns {void}
   */
  draw({ height, rows, scrollback, clear, cursor: [column, line, isVisible] }) {
    if (clear) this.scrollback.replaceChildren();
    this.scrollback.append(...scrollback.map(drawRow));
    for (let excess = this.scrollback.childElementCount - MAX_SCROLLBACK_ROWS; excess > 0; excess--) {
      this.scrollback.firstElementChild?.remove();
    }
    while (this.rows.childElementCount > height) this.rows.lastElementChild?.remove();
    for (const [index, row] of rows) {
      const old = this.rows.children[index];
      if (old) old.replaceWith(drawRow(row));
      else this.rows.append(drawRow(row));
    }
    this.cursor.hidden = !isVisible;
    for (const { style } of [this.cursor, this.input]) {
      style.setProperty("--column", String(column));
      style.setProperty("--row", String(line));
    }
    if (this.isAtEnd) this.scrollToEnd();
  }
}
