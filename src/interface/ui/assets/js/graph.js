// The read-out of a usage graph: the values at the pointer, or at a step chosen with the arrow keys.

import { element, find } from "./dom.js";

const TIME = new Intl.DateTimeFormat(undefined, { timeStyle: "short" });
const EXACT_TIME = new Intl.DateTimeFormat(undefined, { timeStyle: "medium" });
/** Distance between the rule and the read-out, in pixels. */
const GAP = 12;
/** The read-out may cover this much of the axis, in pixels. */
const MAX_OVERHANG = 76;
/** @type {Record<string, number | undefined>} */
const MOVES = { ArrowLeft: -1, ArrowRight: 1, PageUp: -10, PageDown: 10, Home: -Infinity, End: Infinity };

/**
 * Returns the height of each step of a line, as a share from the top. See `graph/path.rs`.
 * @param {Element} series
 * @param {number} height Height of the view box.
 * @returns {number[]}
 */
function heights(series, height) {
  /** @type {number[]} */
  const found = [];
  for (const run of series.querySelector(".graph-line")?.getAttribute("d")?.split("M").slice(1) ?? []) {
    const [left = 0, first = 0, ...moves] = run.split(/[l ]/).map(Number);
    let y = first;
    // The last move only extends the line to the end of its step.
    for (let index = 0; index < moves.length / 2 - 1; index++) {
      y += moves[index * 2 + 1] ?? 0;
      found[left / 2 + index] = y / height;
    }
  }
  return found;
}

/**
 * @param {HTMLElement} plot
 * @param {AbortSignal} removed
 * @returns {void}
 */
export function mount(plot, removed) {
  const cursor = find(plot, ".graph-cursor", HTMLElement);
  const number = (/** @type {string} */ name) => Number(plot.dataset[name]);
  /**
   * The selected step's start, in Unix seconds. It stays selected while the graph moves on.
   * @type {number | undefined}
   */
  let time;
  const clamp = (/** @type {number} */ index) => Math.max(0, Math.min(number("count") - 1, index));
  const selected = () => clamp(Math.round(((time ?? Infinity) - number("start")) / number("step")));

  const draw = () => {
    if (time === undefined) return cursor.replaceChildren();
    const svg = find(plot, "svg", SVGSVGElement);
    const index = selected();
    const x = ((index + 0.5) / number("count")) * plot.clientWidth;
    const date = new Date((number("start") + index * number("step")) * 1000);
    const readout = element("div", "graph-readout");
    readout.append(element("p", "", (number("step") < 60 ? EXACT_TIME : TIME).format(date)));
    const marks = [element("div", "graph-rule")];
    for (const series of svg.querySelectorAll("g")) {
      const value = series.dataset.values?.split("|")[index];
      if (!value) continue;
      const colour = series.classList.value;
      const row = element("p", colour);
      row.append(element("span", "truncate", series.dataset.label), " ", element("b", "", value));
      readout.append(row);
      const dot = element("div", `graph-dot ${colour}`);
      dot.style.top = `${(heights(series, svg.viewBox.baseVal.height)[index] ?? 1) * 100}%`;
      marks.push(dot);
    }
    if (marks.length === 1) readout.append(element("p", "", "No data"));
    for (const mark of marks) mark.style.left = `${x}px`;
    cursor.replaceChildren(...marks, readout);
    const fitsRight = x + readout.offsetWidth <= plot.clientWidth;
    readout.style.left = `${fitsRight ? x + GAP : Math.max(x - GAP - readout.offsetWidth, -MAX_OVERHANG)}px`;
  };

  /**
   * @param {number | undefined} index
   * @param {boolean} [isSpoken] Whether screen readers announce the values.
   */
  const select = (index, isSpoken = false) => {
    time = index === undefined ? undefined : number("start") + clamp(index) * number("step");
    cursor.ariaLive = isSpoken ? "polite" : "off";
    draw();
  };
  const point = (/** @type {PointerEvent} */ event) => {
    const box = plot.getBoundingClientRect();
    select(Math.floor(((event.clientX - box.left) / box.width) * number("count")));
  };

  const options = { signal: removed };
  plot.addEventListener("pointerdown", point, options);
  plot.addEventListener("pointermove", point, options);
  // After a touch, the read-out stays until the graph loses the focus.
  plot.addEventListener("pointerleave", (event) => event.pointerType === "touch" || select(undefined), options);
  plot.addEventListener("pointercancel", () => select(undefined), options);
  plot.addEventListener("blur", () => select(undefined), options);
  plot.addEventListener("focus", () => time ?? select(Infinity), options);
  plot.addEventListener("keydown", (event) => {
    const move = MOVES[event.key];
    if (event.key === "Escape") select(undefined);
    if (move === undefined || event.altKey || event.ctrlKey || event.metaKey) return;
    event.preventDefault();
    select(selected() + move, true);
  }, options);

  const updates = new MutationObserver(() => {
    cursor.ariaLive = "off";
    draw();
  });
  updates.observe(plot, { subtree: true, attributeFilter: ["data-start", "data-count", "data-values", "d"] });
  removed.addEventListener("abort", () => updates.disconnect());
}
