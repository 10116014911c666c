// Scrolls through a long list of lines. Only those near the viewport have an element; padding above
// and below them stands in for the rest.

/** @typedef {import("./log-store.js").Line} Line */

/** Height of a line that does not wrap, as in logs.css. */
const ROW_PX = 20;
/** Lines that have an element above and below the viewport. */
const MARGIN_ROWS = 80;
/** While text is selected, elements are kept up to this number. */
const MAX_SELECTED_ROWS = 3000;

export class LogView {
  /** Whether the view stays at the end when lines are added. */
  isFollowing = true;
  /** @type {Line[]} */
  #lines = [];
  /** @type {{ line: Line, element: HTMLElement }[]} */
  #rows = [];
  /** Index of the first row in the lines. */
  #first = 0;
  #scrollTop = 0;
  #viewport;
  #list;
  #render;

  /**
   * @param {HTMLElement} viewport
   * @param {HTMLElement} list
   * @param {(line: Line) => HTMLElement} render
   * @param {() => void} scrolled
   */
  constructor(viewport, list, render, scrolled) {
    this.#viewport = viewport;
    this.#list = list;
    this.#render = render;
    viewport.addEventListener("scroll", () => {
      this.show(this.#lines);
      scrolled();
    });
    // The browser would scroll to a distance that changes as wrapped lines get their elements.
    viewport.addEventListener("keydown", (event) => {
      if (event.key !== "Home" && event.key !== "End") return;
      event.preventDefault();
      this.isFollowing = false;
      if (event.key === "End") this.follow();
      else this.#place(0, viewport.clientHeight);
    });
    new ResizeObserver(() => this.isFollowing && this.follow()).observe(viewport);
  }

  get isAtEnd() {
    const { scrollTop, scrollHeight, clientHeight } = this.#viewport;
    return scrollHeight - scrollTop - clientHeight < ROW_PX / 2;
  }

  /**
   * Returns the line at the top of the viewport, and its distance from that edge.
   * @returns {{ index: number, offset: number }}
   */
  #anchor() {
    const top = this.#viewport.scrollTop;
    const [first, last] = [this.#rows[0]?.element, this.#rows.at(-1)?.element];
    if (!first || !last) return { index: 0, offset: 0 };
    const visible = this.#rows.findIndex(({ element }) => element.offsetTop + element.offsetHeight > top);
    // Outside the rows, each line has the height of one row.
    const [base, baseTop] = visible < 0
      ? [this.#first + this.#rows.length, last.offsetTop + last.offsetHeight]
      : [this.#first + visible, this.#rows[visible]?.element.offsetTop ?? 0];
    const steps = visible < 0 || top < first.offsetTop ? Math.floor((top - baseTop) / ROW_PX) : 0;
    const index = Math.max(0, Math.min(base + steps, this.#lines.length - 1));
    return { index, offset: baseTop + (index - base) * ROW_PX - top };
  }

  /** @returns {boolean} */
  #hasSelection() {
    const selection = getSelection();
    return selection?.isCollapsed === false && this.#list.contains(selection.anchorNode);
  }

  /**
   * Replaces the lines. Unless the view follows, the line at its top stays in place.
   * @param {Line[]} lines
   * @returns {void}
   */
  show(lines) {
    const [{ scrollTop }, isAtEnd] = [this.#viewport, this.isAtEnd];
    if (scrollTop > this.#scrollTop && isAtEnd) this.isFollowing = true;
    if (scrollTop < this.#scrollTop && !isAtEnd) this.isFollowing = false;
    if (this.#hasSelection()) this.isFollowing = false;
    const { index, offset } = this.#anchor();
    const line = this.#lines[index];
    const moved = !line || this.isFollowing || lines[index] === line ? index : lines.indexOf(line);
    this.#lines = lines;
    // Filters can remove the line, and an incomplete line is replaced.
    if (this.isFollowing) this.follow();
    else this.#place(moved < 0 ? Math.min(index, lines.length - 1) : moved, offset);
  }

  /** @returns {void} */
  follow() {
    this.isFollowing = true;
    this.#draw(this.#lines.length - this.#visibleRows());
    this.#scrollTo(this.#viewport.scrollHeight);
  }

  /**
   * Scrolls a line to the middle, and stops following.
   * @param {Line} line
   * @returns {void}
   */
  reveal(line) {
    const index = this.#lines.indexOf(line);
    if (index < 0) return;
    this.isFollowing = false;
    this.#place(index, this.#viewport.clientHeight / 2 - ROW_PX);
    this.#rows[index - this.#first]?.element.querySelector("mark")?.scrollIntoView({ block: "nearest", inline: "nearest" });
    this.#scrollTop = this.#viewport.scrollTop;
  }

  /**
   * Renders all rows again, after `change` has altered their look or their height.
   * @param {() => void} [change]
   * @returns {void}
   */
  repaint(change) {
    const { index, offset } = this.#anchor();
    change?.();
    for (const row of this.#rows) {
      const previous = row.element;
      row.element = this.#render(row.line);
      previous.replaceWith(row.element);
    }
    if (this.isFollowing) this.follow();
    else this.#place(index, change ? Math.max(offset, 0) : offset);
  }

  /** @returns {number} */
  #visibleRows() {
    return Math.ceil(this.#viewport.clientHeight / ROW_PX);
  }

  /**
   * @param {number} index
   * @param {number} offset
   * @returns {void}
   */
  #place(index, offset) {
    this.#draw(index);
    this.#scrollTo((this.#rows[index - this.#first]?.element.offsetTop ?? 0) - offset);
  }

  /**
   * @param {number} top
   * @returns {void}
   */
  #scrollTo(top) {
    // An assignment would end a smooth scroll.
    if (Math.abs(this.#viewport.scrollTop - top) >= 1) this.#viewport.scrollTop = top;
    this.#scrollTop = this.#viewport.scrollTop;
  }

  /**
   * Creates the rows around a viewport that begins at `index`, and reuses those that exist.
   * @param {number} index
   * @returns {void}
   */
  #draw(index) {
    const count = this.#lines.length;
    // The rows change in steps, and not with each scrolled line.
    const step = Math.floor(index / MARGIN_ROWS) * MARGIN_ROWS;
    let [from, to] = [step - MARGIN_ROWS, step + this.#visibleRows() + 2 * MARGIN_ROWS];
    const [keptFrom, keptTo] = [Math.min(from, this.#first), Math.max(to, this.#first + this.#rows.length)];
    if (this.#hasSelection() && keptTo - keptFrom <= MAX_SELECTED_ROWS) [from, to] = [keptFrom, keptTo];
    [from, to] = [Math.max(0, from), Math.min(count, to)];
    const unused = new Map(this.#rows.map((row) => [row.line, row]));
    this.#first = from;
    this.#rows = this.#lines.slice(from, to).map((line) => {
      const row = unused.get(line) ?? { line, element: this.#render(line) };
      unused.delete(line);
      return row;
    });
    for (const { element } of unused.values()) element.remove();
    let cursor = this.#list.firstChild;
    for (const { element } of this.#rows) {
      if (element === cursor) cursor = cursor.nextSibling;
      else this.#list.insertBefore(element, cursor);
    }
    this.#list.style.paddingBlock = `${from * ROW_PX}px ${(count - to) * ROW_PX}px`;
  }
}
