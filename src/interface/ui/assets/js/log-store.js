// The lines of a log view, and their order.
//
// Lines are ordered by the times that their node has recorded. Output of tasks that an older release
// started has none, and is grouped by source.

/** Earlier output is loaded up to these limits. Live output may exceed them by a quarter. */
const MAX_LINES = 200_000;
const MAX_CHARS = 32_000_000;
/** The memory of a styled span, in characters. */
const SPAN_CHARS = 32;
const LIVE_FACTOR = 1.25;
const GAP_TEXT = "Output is missing here: it came too fast, or its file was rotated away. The download has all that remains.";

/** @typedef {[text: string, foreground: number | null, background: number | null, flags: number]} Span */
/** @typedef {string | Span[]} WireLine */
/** @typedef {{ start: string, end: string, lines: WireLine[], times: (number | null)[], partial: WireLine | null, isAfterGap: boolean }} Batch */

/**
 * @typedef {object} Source One stream of one task.
 * @property {string} alloc
 * @property {string} task
 * @property {string} stream
 * @property {string} label
 * @property {number} colour
 * @property {number} finished Time of the task's exit, or Infinity.
 * @property {string} run Changes when the task starts or exits.
 * @property {string} start Position of the first loaded line. Empty before the first response.
 * @property {string} end Position after the last loaded line.
 * @property {Line[]} history
 * @property {Line | undefined} partial The last line, until it is complete.
 * @property {boolean} hasEarlier
 * @property {boolean} hasEnded
 * @property {boolean} isListed Whether the page still lists the task.
 * @property {boolean} isShown
 * @property {string} problem
 */

/**
 * @typedef {object} Line
 * @property {Source} source
 * @property {{ start: string, end: string }} batch
 * @property {string} text
 * @property {Span[] | undefined} spans
 * @property {boolean} isNote
 * @property {number | undefined} time In Unix microseconds, if it is known.
 * @property {number} order
 * @property {number} searchId The search that `isMatch` belongs to.
 * @property {boolean} isMatch
 */

/**
 * @param {Source} source
 * @param {Line["batch"]} batch
 * @param {WireLine} line
 * @param {number} [time]
 * @returns {Line}
 */
function toLine(source, batch, line, time) {
  const spans = typeof line === "string" ? undefined : line;
  const text = spans ? spans.map(([part]) => part).join("") : String(line);
  return { source, batch, text, spans, isNote: false, time, order: 0, searchId: 0, isMatch: false };
}

/**
 * @param {Line} line
 * @returns {number}
 */
function sizeOf({ text, spans }) {
  return text.length + SPAN_CHARS * (spans?.length ?? 0);
}

/**
 * Gives each earlier line of a source a sort key that keeps the source's own order.
 * @param {Source} source
 * @returns {boolean} Whether the lines have times.
 */
function assignOrder({ history, finished }) {
  const first = history.find(({ time }) => time !== undefined)?.time;
  let latest = first ?? Math.min(finished * 1000, Number.MAX_SAFE_INTEGER);
  for (const line of history) {
    if (line.time !== undefined && line.time > latest) latest = line.time;
    line.order = latest;
  }
  return first !== undefined;
}

export class LogStore {
  /** @type {Map<string, Source>} */
  sources = new Map();
  /** @type {Line[]} */
  history = [];
  /** @type {Line[]} */
  live = [];
  /** Explains the order of `history`. Empty if it is that of the times. */
  orderNote = "";
  #chars = 0;
  #count = 0;

  /** @returns {number} The used share of the limits. */
  get #usage() {
    return Math.max(this.#count / MAX_LINES, this.#chars / MAX_CHARS);
  }

  get isFull() {
    return this.#usage >= 1;
  }

  get isOverfull() {
    return this.#usage >= LIVE_FACTOR;
  }

  /**
   * @param {Source} source
   * @param {Batch} batch
   * @returns {Line[]}
   */
  #linesOf(source, { start, end, lines, times }) {
    const range = { start, end };
    const converted = lines.map((line, at) => toLine(source, range, line, times[at] ?? undefined));
    for (const line of converted) this.#chars += sizeOf(line);
    this.#count += converted.length;
    return converted;
  }

  /**
   * Adds the batches that precede a source's lines. Call `sort` afterwards.
   * @param {Source} source
   * @param {Batch[]} batches
   * @returns {void}
   */
  prepend(source, batches) {
    const previous = source.start;
    /** @type {Line[][]} */
    const parts = [];
    source.end ||= batches.at(-1)?.end ?? "0.0";
    source.start ||= source.end;
    for (const batch of batches.toReversed()) {
      if (this.isFull) break;
      parts.unshift(this.#linesOf(source, batch));
      source.start = batch.start;
      if (batch.isAfterGap) break;
    }
    source.history = parts.flat().concat(source.history);
    source.hasEarlier = source.start !== "0.0" && (source.start !== previous || this.isFull);
  }

  /** @returns {void} */
  sort() {
    const sources = [...this.sources.values()].filter(({ history }) => history.length > 0);
    this.history = sources.flatMap(({ history }) => history);
    this.orderNote = "";
    if (sources.length < 2) return;
    const timed = sources.filter(assignOrder).length;
    this.history.sort((a, b) => a.order - b.order);
    if (timed < sources.length) this.orderNote = "Earlier output without times is grouped by its source";
  }

  /**
   * @param {Source} source
   * @param {Batch} batch
   * @returns {void}
   */
  append(source, batch) {
    const lines = this.#linesOf(source, batch);
    if (batch.isAfterGap) {
      const note = this.#linesOf(source, { ...batch, end: batch.start, lines: [GAP_TEXT] });
      this.live.push(...note.map((line) => ({ ...line, isNote: true })));
    }
    this.#merge(lines);
    source.end = batch.end;
    source.partial = batch.partial === null ? undefined : toLine(source, batch, batch.partial);
  }

  /**
   * Adds the next lines of one source. Later lines of other sources may have arrived first.
   * @param {Line[]} lines
   * @returns {void}
   */
  #merge(lines) {
    const [first] = lines;
    if (!first) return;
    const last = this.live.findLastIndex(({ source, time = 0 }) => source === first.source || time <= (first.time ?? Infinity));
    const later = this.live.splice(last + 1);
    let at = 0;
    for (const line of lines) {
      for (let other = later[at]; other && (other.time ?? 0) <= (line.time ?? Infinity); other = later[++at]) this.live.push(other);
      this.live.push(line);
    }
    for (const other of later.slice(at)) this.live.push(other);
  }

  /**
   * Drops the oldest lines until the store is below its limits. They can be loaded again.
   * @returns {void}
   */
  trim() {
    /** @type {Set<Line["batch"]>} Whole batches, because only they have a position. */
    const dropped = new Set();
    /** @type {(line: Line) => boolean} */
    const isKept = (line) => {
      if (this.#usage < 1 / LIVE_FACTOR && !dropped.has(line.batch)) return true;
      if (!dropped.has(line.batch)) Object.assign(line.source, { start: line.batch.end, hasEarlier: true });
      dropped.add(line.batch);
      this.#count -= 1;
      this.#chars -= sizeOf(line);
      return false;
    };
    this.history = this.history.filter(isKept);
    this.live = this.live.filter(isKept);
    for (const source of this.sources.values()) {
      source.history = source.history.filter((line) => !dropped.has(line.batch));
    }
  }

  /** @returns {Line[]} All lines in order, with the incomplete ones last. */
  all() {
    return this.history.concat(this.live, [...this.sources.values()].flatMap(({ partial }) => partial ?? []));
  }
}
