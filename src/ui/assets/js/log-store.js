// The lines of a log view, and their order.
//
// Log files have no timestamps. Output from before the page was opened is ordered by the times that
// its lines contain, and otherwise grouped by source. Later output is in the order of its arrival.

/** Earlier output is loaded up to these limits. Live output may exceed them by a quarter. */
const MAX_LINES = 200_000;
const MAX_CHARS = 32_000_000;
/** The memory of a styled span, in characters. */
const SPAN_CHARS = 32;
const LIVE_FACTOR = 1.25;
const TIME_PREFIX_CHARS = 120;
const ISO_TIME = /(\d{4})[-/](\d\d)[-/](\d\d)[T ](\d\d:\d\d:\d\d)(?:[.,](\d+))?(?: ?([+-]\d\d):?(\d\d)\b)?/;
/** As in access logs and Redis. */
const NAMED_MONTH_TIME = /(\d\d)[/ ]([A-Z][a-z]{2})[/ ](\d{4})[: ](\d\d:\d\d:\d\d)(?:\.\d+)?(?: ([+-]\d{4}))?/;
const GAP_TEXT = "Output is missing here: it came too fast, or its file was rotated away. The download has all that remains.";

/** @typedef {[text: string, foreground: number | null, background: number | null, flags: number]} Span */
/** @typedef {string | Span[]} WireLine */
/** @typedef {{ start: string, end: string, lines: WireLine[], partial: WireLine | null, isAfterGap: boolean }} Batch */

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
 * @property {number | undefined} time The time in the text, or NaN. Undefined until it is needed.
 * @property {number} order
 * @property {number} searchId The search that `isMatch` belongs to.
 * @property {boolean} isMatch
 */

/**
 * @param {Source} source
 * @param {Line["batch"]} batch
 * @param {WireLine} line
 * @returns {Line}
 */
function toLine(source, batch, line) {
  const spans = typeof line === "string" ? undefined : line;
  const text = spans ? spans.map(([part]) => part).join("") : String(line);
  return { source, batch, text, spans, isNote: false, time: undefined, order: 0, searchId: 0, isMatch: false };
}

/**
 * @param {Line} line
 * @returns {number}
 */
function sizeOf({ text, spans }) {
  return text.length + SPAN_CHARS * (spans?.length ?? 0);
}

/**
 * Returns the time near the start of a line, or NaN. A time without a zone counts as UTC.
 * @param {string} text
 * @returns {number}
 */
function timeIn(text) {
  const prefix = text.slice(0, TIME_PREFIX_CHARS);
  const iso = ISO_TIME.exec(prefix);
  if (iso) {
    const [, year, month, day, time, fraction = "0", hours = "+00", minutes = "00"] = iso;
    return Date.parse(`${year}-${month}-${day}T${time}${hours}:${minutes}`) + 1000 * Number(`0.${fraction}`);
  }
  const named = NAMED_MONTH_TIME.exec(prefix);
  return named ? Date.parse([...named.slice(1, 5), named[5] ?? "+0000"].join(" ")) : NaN;
}

/**
 * Gives each earlier line of a source a sort key that keeps the source's own order.
 * @param {Source} source
 * @returns {boolean} Whether the lines contain times.
 */
function assignOrder({ history, finished }) {
  for (const line of history) line.time ??= timeIn(line.text);
  const first = history.find((line) => !Number.isNaN(line.time))?.time;
  let latest = first ?? Math.min(finished, Number.MAX_SAFE_INTEGER);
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
  /** Explains the order of `history`. Empty if it has only one source. */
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
  #linesOf(source, { start, end, lines }) {
    const range = { start, end };
    const converted = lines.map((line) => toLine(source, range, line));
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
    if (timed === sources.length) this.orderNote = "Earlier output is ordered by the dates in its lines";
    else if (timed > 0) this.orderNote = "Earlier output without dates is grouped by task and stream";
    else this.orderNote = "Earlier output is grouped by task and stream, not ordered by time";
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
    for (const line of lines) this.live.push(line);
    source.end = batch.end;
    source.partial = batch.partial === null ? undefined : toLine(source, batch, batch.partial);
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
