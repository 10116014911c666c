// A code editor: a transparent text area on top of a highlighted copy of its visible lines.
//
// The browser does all editing, so undo, selection, input methods and screen readers work.

import { element, find } from "./dom.js";
import { YAML, highlight, scan } from "./highlight.js";
import { autoIndent, shift } from "./indent.js";

/** Characters of a line that are drawn. */
const MAX_LINE_CHARS = 100000;

/**
 * @param {HTMLElement} root
 * @param {AbortSignal} signal
 * @returns {void}
 */
export function mount(root, signal) {
  const area = find(root, "textarea", HTMLTextAreaElement);
  const view = createView(root, area);
  handleKeys(area, view);
  area.addEventListener("input", view.update);
  area.form?.addEventListener("reset", () => setTimeout(view.update), { signal });

  /** Whether a `.problem-line` button refers to this editor. */
  const isOwn = (/** @type {HTMLElement} */ button) => {
    const target = document.getElementById(area.form?.getAttribute("data-target") ?? "");
    const name = button.dataset.field || area.form?.querySelector(".editor textarea")?.getAttribute("name");
    return name === area.name && target?.contains(button);
  };
  document.addEventListener("result", () => {
    const buttons = [...document.querySelectorAll("button")].filter((it) => it.dataset.line && isOwn(it));
    // Errors come first, and take precedence over warnings on the same line.
    view.mark(new Map(buttons.map(markOf).reverse()));
    const error = buttons.find((button) => button.dataset.tone === "bad");
    if (!error) return;
    root.closest("details")?.setAttribute("open", "");
    view.reveal(markOf(error)[0]);
  }, { signal });
  document.addEventListener("click", ({ target }) => {
    if (!(target instanceof HTMLElement && target.dataset.line && isOwn(target))) return;
    root.closest("details")?.setAttribute("open", "");
    view.jump(Number(target.dataset.line) - 1, Number(target.dataset.column) - 1);
  }, { signal });
}

/**
 * @param {HTMLElement} button
 * @returns {[number, string]} The index of the line, and its class.
 */
function markOf(button) {
  return [Number(button.dataset.line) - 1, button.dataset.tone ?? "bad"];
}

/**
 * @param {HTMLTextAreaElement} area
 * @param {View} view
 * @returns {void}
 */
function handleKeys(area, view) {
  let isLeaving = false;
  area.addEventListener("blur", () => (isLeaving = false));
  area.addEventListener("beforeinput", (event) => {
    autoIndent(area, event);
    if (event.defaultPrevented) view.followCursor();
  });
  area.addEventListener("keydown", (event) => {
    if (event.isComposing || event.key === "Shift") return;
    const hasModifier = event.ctrlKey || event.metaKey;
    if (event.key === "Tab" && !isLeaving && !hasModifier && !event.altKey) {
      event.preventDefault();
      shift(area, event.shiftKey ? "out" : "in");
    } else if (event.key === "Enter" && hasModifier) {
      const button = area.form?.querySelector("button[aria-keyshortcuts]");
      if (button instanceof HTMLElement) button.click();
    }
    isLeaving = event.key === "Escape";
  });
}

/**
 * @typedef {object} View Line and column numbers start at 0.
 * @property {() => void} update Reads the text again.
 * @property {(marks: Map<number, string>) => void} mark Sets the class of some lines.
 * @property {(line: number) => void} reveal Scrolls a line into the middle.
 * @property {(line: number, column: number) => void} jump Moves the cursor.
 * @property {() => void} followCursor Scrolls to the start of the cursor's line, if it is hidden.
 */

/**
 * @param {HTMLElement} root
 * @param {HTMLTextAreaElement} area
 * @returns {View}
 */
function createView(root, area) {
  const layer = element("div", "editor-lines");
  layer.ariaHidden = "true";
  root.prepend(layer);
  let lines = area.value.split("\n");
  /** The highlighter's state at the start of each line, as far as it is known. */
  const states = [area.form?.dataset.language === "yaml" ? YAML : ""];
  /** @type {Map<number, string>} */
  let marks = new Map();
  let frame = 0;
  const lineHeight = () => parseFloat(getComputedStyle(area).lineHeight);
  const cursorLine = () => {
    let rest = area.selectionDirection === "backward" ? area.selectionStart : area.selectionEnd;
    return lines.findIndex((line) => (rest -= line.length + 1) < 0);
  };

  const draw = () => {
    frame = 0;
    const height = lineHeight();
    const top = area.scrollTop - parseFloat(getComputedStyle(area).paddingTop);
    const first = Math.max(0, Math.floor(top / height));
    const visible = lines.slice(first, first + Math.ceil(area.clientHeight / height) + 1);
    for (let index = states.length - 1; index < first + visible.length; index++) {
      states.push(scan(lines[index] ?? "", states[index] ?? ""));
    }
    const current = cursorLine();
    layer.style.setProperty("--x", `${-area.scrollLeft}px`);
    layer.style.setProperty("--y", `${first * height - top}px`);
    layer.replaceChildren(...visible.map((line, offset) => {
      const index = first + offset;
      const row = element("div", `${marks.get(index) ?? ""} ${index === current ? "current" : ""}`);
      row.dataset.number = String(index + 1);
      highlight(row.appendChild(element("span")), line.slice(0, MAX_LINE_CHARS), states[index] ?? "");
      return row;
    }));
  };
  const redraw = () => void (frame ||= requestAnimationFrame(draw));
  const reveal = (/** @type {number} */ line) => {
    area.scrollTo(0, line * lineHeight() - area.clientHeight / 2);
  };
  area.addEventListener("scroll", draw);
  area.addEventListener("selectionchange", redraw);
  new ResizeObserver(redraw).observe(area);
  draw();

  return {
    update() {
      const old = lines;
      lines = area.value.split("\n");
      let same = 0;
      while (same < old.length && old[same] === lines[same]) same++;
      states.length = Math.min(states.length, same + 1);
      // A mark moves with its line, and disappears when the line is edited.
      marks = new Map([...marks].flatMap(([line, tone]) => {
        const moved = line < same ? line : line + lines.length - old.length;
        return lines[moved] === old[line] ? [[moved, tone]] : [];
      }));
      redraw();
    },
    mark(next) {
      marks = next;
      redraw();
    },
    reveal,
    jump(line, column) {
      const text = lines[line] ?? "";
      const start = lines.slice(0, line).reduce((sum, { length }) => sum + length + 1, 0);
      const offset = column < 0 ? Math.max(0, text.search(/\S/)) : [...text].slice(0, column).join("").length;
      area.setSelectionRange(start + offset, start + offset);
      area.focus();
      reveal(line);
    },
    followCursor() {
      area.scrollTo(0, Math.max(area.scrollTop, (cursorLine() + 2) * lineHeight() - area.clientHeight));
    },
  };
}
